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
	"k8s.io/kubernetes/plugin/pkg/admission/certificates/ctbattest"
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

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// pluginSpec describes one of Kubernetes' admission plugins, and when it runs.
type pluginSpec struct {
	name      string
	register  func(*kadmission.Plugins)
	resources []string // the resources that the plugin checks; empty: all
	// enabledBy are the resources that configure the plugin. It is neither created nor run until such an object
	// exists. If empty, the plugin is always enabled.
	enabledBy []string
	// enabledIf is an optional further condition for running the plugin.
	enabledIf func(*journal.State) bool
	// wait, if set, blocks until controllers have created the objects that a request needs, or the context is done.
	wait func(context.Context, *journal.Hub, kadmission.Attributes)
	// needsInformers is set if the plugin watches for changes. The others read the replica on demand.
	needsInformers bool
	// perPod is set if the plugin's result can differ between identical pods of one controller.
	perPod bool
}

const (
	mutatingHooks      = "mutatingwebhookconfigurations.admissionregistration.k8s.io"
	validatingHooks    = "validatingwebhookconfigurations.admissionregistration.k8s.io"
	mutatingPolicies   = "mutatingadmissionpolicies.admissionregistration.k8s.io"
	validatingPolicies = "validatingadmissionpolicies.admissionregistration.k8s.io"
	csrResource        = "certificatesigningrequests.certificates.k8s.io"
	pvcResource        = "persistentvolumeclaims"
	storageClasses     = "storageclasses.storage.k8s.io"
)

// pluginSpecs lists the plugins in Kubernetes' order. The API server implements namespace lifecycle and Pod Security
// itself.
//
// DefaultTolerationSeconds is omitted because the eviction delay for an unreachable node is a cluster setting,
// which a toleration on each pod would override. TaintNodesByCondition is omitted because a node registers only
// when it can run pods.
var pluginSpecs = []pluginSpec{
	{name: limitranger.PluginName, register: limitranger.Register, enabledBy: []string{"limitranges"}},
	{name: serviceaccount.PluginName, register: serviceaccount.Register, resources: []string{"pods"}, enabledIf: defaultAccountsEnabled, wait: waitForDefaultAccount},
	{name: priority.PluginName, register: priority.Register, resources: []string{"pods", "priorityclasses.scheduling.k8s.io"}},
	{name: setdefault.PluginName, register: setdefault.Register, resources: []string{pvcResource}, enabledBy: []string{storageClasses}},
	{name: storageobjectinuseprotection.PluginName, register: storageobjectinuseprotection.Register, resources: []string{pvcResource, "persistentvolumes", "volumeattributesclasses.storage.k8s.io"}},
	{name: resize.PluginName, register: resize.Register, resources: []string{pvcResource}},
	{name: runtimeclass.PluginName, register: runtimeclass.Register, resources: []string{"pods"}},
	{name: podresize.PluginName, register: podresize.Register, resources: []string{"pods"}},
	{name: approval.PluginName, register: approval.Register, resources: []string{csrResource}},
	{name: signing.PluginName, register: signing.Register, resources: []string{csrResource}},
	{name: ctbattest.PluginName, register: ctbattest.Register, resources: []string{api.ClusterTrustBundles}},
	{name: subjectrestriction.PluginName, register: subjectrestriction.Register, resources: []string{csrResource}},
	{name: defaultingressclass.PluginName, register: defaultingressclass.Register, resources: []string{"ingresses.networking.k8s.io"}, enabledBy: []string{"ingressclasses.networking.k8s.io"}},
	{name: mutating.PluginName, register: mutating.Register, enabledBy: []string{mutatingPolicies}, needsInformers: true, perPod: true},
	{name: mutatingwebhook.PluginName, register: mutatingwebhook.Register, enabledBy: []string{mutatingHooks}, needsInformers: true, perPod: true},
	{name: validating.PluginName, register: validating.Register, enabledBy: []string{validatingPolicies}, needsInformers: true, perPod: true},
	{name: validatingwebhook.PluginName, register: validatingwebhook.Register, enabledBy: []string{validatingHooks}, needsInformers: true, perPod: true},
	{name: resourcequota.PluginName, register: resourcequota.Register, enabledBy: []string{"resourcequotas"}, perPod: true},
}
