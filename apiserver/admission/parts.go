package admission

import (
	"context"

	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/plugin/policy/mutating"
	"k8s.io/apiserver/pkg/admission/plugin/policy/validating"
	"k8s.io/apiserver/pkg/admission/plugin/resourcequota"
	mutatingwebhook "k8s.io/apiserver/pkg/admission/plugin/webhook/mutating"
	validatingwebhook "k8s.io/apiserver/pkg/admission/plugin/webhook/validating"
	"k8s.io/kubernetes/plugin/pkg/admission/certificates/approval"
	"k8s.io/kubernetes/plugin/pkg/admission/certificates/signing"
	"k8s.io/kubernetes/plugin/pkg/admission/certificates/subjectrestriction"
	"k8s.io/kubernetes/plugin/pkg/admission/limitranger"
	"k8s.io/kubernetes/plugin/pkg/admission/network/defaultingressclass"
	"k8s.io/kubernetes/plugin/pkg/admission/podresize"
	"k8s.io/kubernetes/plugin/pkg/admission/priority"
	"k8s.io/kubernetes/plugin/pkg/admission/runtimeclass"
	"k8s.io/kubernetes/plugin/pkg/admission/serviceaccount"
	"k8s.io/kubernetes/plugin/pkg/admission/storage/persistentvolume/resize"
	"k8s.io/kubernetes/plugin/pkg/admission/storage/storageclass/setdefault"
	"k8s.io/kubernetes/plugin/pkg/admission/storage/storageobjectinuseprotection"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// part is one of Kubernetes' admission plugins.
type part struct {
	name string
	from func(*kadmission.Plugins)
	on   []string // the resources whose requests it looks at; none: all
	// by are the resources that it goes by: while there is no object of them it has
	// nothing to say, and is not even made. None: it always has.
	by []string
	// once tells more exactly from when on it is needed; nil: by does.
	once func(*journal.State) bool
	// waits returns when there is what a request needs, and others are about to make;
	// at the latest when ctx ends. Nil: there is nothing of the kind.
	waits func(context.Context, *journal.Hub, kadmission.Attributes)
	// follows tells one that hears of changes; the others read the replica when asked.
	follows bool
	// each tells one to which the pods of a controller are not alike.
	each bool
}

const (
	mutatingHooks      = "mutatingwebhookconfigurations.admissionregistration.k8s.io"
	validatingHooks    = "validatingwebhookconfigurations.admissionregistration.k8s.io"
	mutatingPolicies   = "mutatingadmissionpolicies.admissionregistration.k8s.io"
	validatingPolicies = "validatingadmissionpolicies.admissionregistration.k8s.io"
	requests           = "certificatesigningrequests.certificates.k8s.io"
	claims             = "persistentvolumeclaims"
	storageClasses     = "storageclasses.storage.k8s.io"
)

// parts stand in the order of Kubernetes. What it has besides is either the API
// server's own (namespaces that end, Pod Security) or not meant for Troupe:
//
//   - DefaultTolerationSeconds: how long pods wait for a silent machine is the
//     cluster's setting, which a toleration on each pod would override.
//   - TaintNodesByCondition: a machine registers when it can run pods.
var parts = []part{
	{name: limitranger.PluginName, from: limitranger.Register, by: []string{"limitranges"}},
	{name: serviceaccount.PluginName, from: serviceaccount.Register, on: []string{"pods"}, once: accountsAreMade, waits: account},
	{name: priority.PluginName, from: priority.Register, on: []string{"pods", "priorityclasses.scheduling.k8s.io"}},
	{name: setdefault.PluginName, from: setdefault.Register, on: []string{claims}, by: []string{storageClasses}},
	{name: storageobjectinuseprotection.PluginName, from: storageobjectinuseprotection.Register, on: []string{claims, "persistentvolumes", "volumeattributesclasses.storage.k8s.io"}},
	{name: resize.PluginName, from: resize.Register, on: []string{claims}},
	{name: runtimeclass.PluginName, from: runtimeclass.Register, on: []string{"pods"}},
	{name: podresize.PluginName, from: podresize.Register, on: []string{"pods"}},
	{name: approval.PluginName, from: approval.Register, on: []string{requests}},
	{name: signing.PluginName, from: signing.Register, on: []string{requests}},
	{name: subjectrestriction.PluginName, from: subjectrestriction.Register, on: []string{requests}},
	{name: defaultingressclass.PluginName, from: defaultingressclass.Register, on: []string{"ingresses.networking.k8s.io"}, by: []string{"ingressclasses.networking.k8s.io"}},
	{name: mutating.PluginName, from: mutating.Register, by: []string{mutatingPolicies}, follows: true, each: true},
	{name: mutatingwebhook.PluginName, from: mutatingwebhook.Register, by: []string{mutatingHooks}, follows: true, each: true},
	{name: validating.PluginName, from: validating.Register, by: []string{validatingPolicies}, follows: true, each: true},
	{name: validatingwebhook.PluginName, from: validatingwebhook.Register, by: []string{validatingHooks}, follows: true, each: true},
	{name: resourcequota.PluginName, from: resourcequota.Register, by: []string{"resourcequotas"}, each: true},
}
