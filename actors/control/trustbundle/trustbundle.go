// Package trustbundle publishes the API server's CA certificates as a ClusterTrustBundle. It is a Follower in the
// control loop of package reconcile. Kubernetes' publisher is not embedded, because it would run in every cluster,
// with a watch of its own.
package trustbundle

import (
	"crypto/sha256"
	"fmt"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// Resources lists the resources that the controller watches.
var Resources = []string{api.ClusterTrustBundles, pki.StateHolder.Resource}

// New returns the controller's Decider factory. ca returns the CA bundle as PEM. Nothing is published if ca is nil, or
// if the emulated Kubernetes version lacks the kind.
func New(hub *journal.Hub, ca func() []byte) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, ca: ca} }
}

type state struct {
	hub   *journal.Hub // this node's replica of the cluster state
	ca    func() []byte
	dirty bool // a reconcile is needed
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() { s.dirty = true }

// Changed implements [reconcile.Follower].
func (s *state) Changed([]journal.Changed) { s.dirty = true }

// Decide implements [reconcile.Decider].
func (s *state) Decide(time.Time) (d reconcile.Decision) {
	if !s.dirty || s.ca == nil || !kubescheme.Serves(api.KindFor(api.ClusterTrustBundles)) {
		return d
	}
	d.Changes = s.sync(bundleOf(s.ca()))
	s.dirty = len(d.Changes) > 0 // check again after the commit
	return d
}

// sync returns the next changes that make desired the signer's only bundle. It deletes the others last, so that pods
// always find one.
func (s *state) sync(desired *certificatesv1.ClusterTrustBundle) (changes []command.Change) {
	key := api.KeyOf(desired)
	changes = reconcile.Ensure(s.hub, key, func(b *certificatesv1.ClusterTrustBundle) { b.Spec = desired.Spec })
	if len(changes) > 0 {
		return changes
	}
	for _, other := range journal.MustList[*certificatesv1.ClusterTrustBundle](s.hub, "") {
		if other.Name != key.Name && other.Spec.SignerName == api.ServingSigner {
			changes = append(changes, command.Change{Op: command.Delete, Key: api.KeyOf(other), UID: other.UID})
		}
	}
	return changes
}

// bundleOf returns the bundle for the certificates in ca. As in Kubernetes, its name has their digest.
func bundleOf(ca []byte) *certificatesv1.ClusterTrustBundle {
	digest := sha256.Sum256(ca)
	return &certificatesv1.ClusterTrustBundle{
		ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("kubernetes.io:kube-apiserver-serving:%x", digest[:12])},
		Spec:       certificatesv1.ClusterTrustBundleSpec{SignerName: api.ServingSigner, TrustBundle: string(ca)},
	}
}
