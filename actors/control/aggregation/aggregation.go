// Package aggregation maintains the objects that extension API servers and their clients
// depend on: an APIService for each group version that the API server serves itself, custom
// resources included, and the ConfigMap that extension servers use to authenticate requests.
// It is a Follower in the control loop of package reconcile.
package aggregation

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/controllers/autoregister"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// Resources lists the resources that the controller watches.
var Resources = []string{api.APIServices, api.Definitions, api.ConfigMaps, "namespaces"}

// authConfigMap is the standard ConfigMap from which extension servers read their authentication settings.
var authConfigMap = api.Key{Resource: api.ConfigMaps, Namespace: metav1.NamespaceSystem, Name: "extension-apiserver-authentication"}

// Values of the label that marks automatically registered APIServices.
const (
	builtIn = "onstart"
	custom  = "true"
)

// New returns the controller's Decider factory. ca returns the issuer of client certificates. If ca is nil,
// the ConfigMap is not written.
func New(hub *journal.Hub, ca func() *pki.Authority) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, ca: ca} }
}

type state struct {
	hub   *journal.Hub // this node's replica of the cluster state
	ca    func() *pki.Authority
	dirty bool // a reconcile is needed
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() { s.dirty = true }

// Changed implements [reconcile.Follower].
func (s *state) Changed(changes []journal.Changed) {
	for _, c := range changes {
		record := cmp.Or(c.New, c.Old)
		switch key := record.Key; key.Resource {
		case api.ConfigMaps:
			s.dirty = s.dirty || key == authConfigMap
		case "namespaces":
			s.dirty = s.dirty || key.Name == authConfigMap.Namespace
		default:
			s.dirty = true
		}
	}
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(time.Time) (d reconcile.Decision) {
	if !s.dirty {
		return d
	}
	snapshot := s.hub.Snapshot()
	wanted := desiredAPIServices(snapshot)
	for _, stored := range journal.MustList[*apiregistrationv1.APIService](snapshot, "") {
		_, serves := wanted[stored.Name]
		delete(wanted, stored.Name) // an existing APIService is not replaced, even if a user created it
		managedBy := stored.Labels[autoregister.AutoRegisterManagedLabel]
		autoRegistered := managedBy == builtIn || managedBy == custom
		if !serves && autoRegistered && stored.Spec.Service == nil {
			d.Changes = append(d.Changes, command.Change{Op: command.Delete, Key: api.KeyOf(stored), UID: stored.UID})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		d.Changes = append(d.Changes, create(wanted[name]))
	}
	d.Changes = append(d.Changes, s.syncAuthConfigMap()...)
	s.dirty = len(d.Changes) > 0 // check again, in case a change is rejected
	return d
}

// desiredAPIServices returns an APIService for each served group version, by name.
func desiredAPIServices(snapshot *journal.State) map[string]*apiregistrationv1.APIService {
	all := map[string]*apiregistrationv1.APIService{}
	add := func(gv schema.GroupVersion, managedBy string, groupPriority, versionPriority int) {
		name := gv.Version + "." + gv.Group
		if all[name] == nil {
			all[name] = &apiregistrationv1.APIService{
				ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{autoregister.AutoRegisterManagedLabel: managedBy}},
				Spec:       apiregistrationv1.APIServiceSpec{Group: gv.Group, Version: gv.Version, GroupPriorityMinimum: int32(groupPriority), VersionPriority: int32(versionPriority)},
			}
		}
	}
	for _, gv := range api.Versions() {
		if gv != apiregistrationv1.SchemeGroupVersion && kubescheme.ServesVersion(gv) { // the registration API does not register itself
			add(gv, builtIn, api.GroupPriority(gv.Group), api.VersionPriority)
		}
	}
	for _, r := range snapshot.List(api.Definitions, "") {
		definition := r.Outline() // the CRD without its schemas
		if definition == nil {
			panic(fmt.Errorf("cannot decode %s", r.Key))
		}
		for _, v := range definition.Spec.Versions {
			if v.Served {
				add(schema.GroupVersion{Group: definition.Spec.Group, Version: v.Name}, custom, 1000, 100) // the priorities that Kubernetes gives CRDs
			}
		}
	}
	return all
}

// syncAuthConfigMap returns the change that creates or updates authConfigMap, if one is needed.
func (s *state) syncAuthConfigMap() []command.Change {
	if s.ca == nil || reconcile.Closing(s.hub, authConfigMap.Namespace) {
		return nil
	}
	return reconcile.Ensure(s.hub, authConfigMap, func(m *corev1.ConfigMap) {
		if m.Data == nil {
			m.Data = map[string]string{}
		}
		maps.Copy(m.Data, authData(s.ca()))
	})
}

// authData returns the data of authConfigMap, with Kubernetes' keys.
func authData(ca *pki.Authority) map[string]string {
	front, err := ca.FrontProxyCAs()
	if err != nil {
		panic(fmt.Errorf("front proxy CA: %w", err))
	}
	return map[string]string{
		"client-ca-file":                     string(ca.ClientCAs()),
		"requestheader-client-ca-file":       string(front),
		"requestheader-allowed-names":        `["` + pki.FrontProxyName + `"]`,
		"requestheader-username-headers":     `["X-Remote-User"]`,
		"requestheader-uid-headers":          `["X-Remote-Uid"]`,
		"requestheader-group-headers":        `["X-Remote-Group"]`,
		"requestheader-extra-headers-prefix": `["X-Remote-Extra-"]`,
	}
}

func create(o api.Object) command.Change {
	prepared, err := strategy.Prepare(o)
	if err != nil {
		panic(fmt.Errorf("%s: %w", api.KeyOf(o), err))
	}
	return command.Change{Op: command.Create, Key: api.KeyOf(prepared), Object: prepared}
}
