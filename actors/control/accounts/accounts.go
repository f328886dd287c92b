// Package accounts creates what the pods of a namespace need to call the API: the default
// ServiceAccount and the ConfigMap with the API server's CA certificate. It is a Follower in
// the control loop of package reconcile.
package accounts

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// The standard Kubernetes names, which programs in pods rely on.
const (
	defaultAccount = "default"
	caConfigMap    = "kube-root-ca.crt"
	caKey          = "ca.crt"
)

const batchSize = 500 // changes per commit

// Resources lists the resources that the controller watches.
var Resources = []string{"namespaces", "serviceaccounts", "configmaps"}

// New returns the controller's Decider factory. ca returns the CA bundle as PEM. If ca is nil, no ConfigMap is
// created.
func New(hub *journal.Hub, ca func() []byte) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, ca: ca} }
}

type state struct {
	hub   *journal.Hub // this node's replica of the cluster state
	ca    func() []byte
	dirty map[string]struct{} // namespaces to reconcile
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() {
	s.dirty = map[string]struct{}{}
	for _, record := range s.hub.List("namespaces", "") {
		s.dirty[record.Key.Name] = struct{}{}
	}
}

// Changed implements [reconcile.Follower].
func (s *state) Changed(changes []journal.Changed) {
	for _, c := range changes {
		record := cmp.Or(c.New, c.Old)
		switch key := record.Key; {
		case key == pki.StateHolder: // a CA rotation changes every namespace's bundle
			s.Reset()
		case key.Resource == "namespaces" && c.Old == nil:
			s.dirty[key.Name] = struct{}{}
		case key.Resource == "serviceaccounts" && key.Name == defaultAccount, key.Resource == "configmaps" && key.Name == caConfigMap:
			s.dirty[key.Namespace] = struct{}{}
		}
	}
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(time.Time) (d reconcile.Decision) {
	for _, namespace := range slices.Sorted(maps.Keys(s.dirty)) {
		if len(d.Changes) >= batchSize {
			break
		}
		missing := s.syncNamespace(namespace)
		if len(missing) == 0 {
			delete(s.dirty, namespace) // a namespace with changes is checked again after the commit
		}
		d.Changes = append(d.Changes, missing...)
	}
	return d
}

// syncNamespace returns the changes that create a namespace's missing objects and update an outdated CA bundle.
func (s *state) syncNamespace(namespace string) (changes []command.Change) {
	if reconcile.Closing(s.hub, namespace) {
		return nil
	}
	if journal.MustGet[*corev1.ServiceAccount](s.hub, namespace, defaultAccount) == nil {
		account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: defaultAccount}}
		changes = append(changes, create(account))
	}
	if s.ca == nil {
		return changes
	}
	bundleChanges := reconcile.Ensure(s.hub, journal.Key[*corev1.ConfigMap](namespace, caConfigMap), func(m *corev1.ConfigMap) {
		m.Data = map[string]string{caKey: string(s.ca())}
	})
	return append(changes, bundleChanges...)
}

func create(o api.Object) command.Change {
	prepared, err := strategy.Prepare(o)
	if err != nil {
		panic(fmt.Errorf("%s: %w", api.KeyOf(o), err))
	}
	return command.Change{Op: command.Create, Key: api.KeyOf(prepared), Object: prepared}
}
