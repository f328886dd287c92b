package liveness

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// A node at another site, reached over the WireGuard mesh, gets longer failure timeouts. These include a
// longer lease, the time for which it may run at-most-once pods without hearing from the leader. Both facts
// are stored in the Node, because a new leader must wait for its predecessor's leases to expire.

// sites holds the node names of the leader and the servers, relative to which a node is local or remote.
type sites struct {
	leader  string // empty for a witness, which is about to transfer leadership
	servers []string
}

func sitesOf(nodes []*corev1.Node, leader string) sites {
	s := sites{leader: leader}
	for _, n := range nodes {
		if n.Annotations[api.JournalAnnotation] != "" {
			s.servers = append(s.servers, n.Name)
		}
		if n.Name == leader && witness.Is(n) {
			s.leader = ""
		}
	}
	return s
}

// isRemote reports whether n is at another site than the leader, or at a site without a quorum of
// the servers. Such a site loses its leader in an outage, so its leases must be long beforehand.
func (s sites) isRemote(n *corev1.Node) bool {
	if s.leader != "" && mesh.AtOtherSite(n, s.leader) {
		return true
	}
	elsewhere := 0
	for _, server := range s.servers {
		if mesh.AtOtherSite(n, server) {
			elsewhere++
		}
	}
	return elsewhere > 0 && 2*elsewhere >= len(s.servers)
}

// recordTimeouts returns the change that updates the annotations from which other controllers and
// later leaders learn a node's timeouts. A node that has failed keeps those that it had, whatever
// the site of the next leader.
func (s *state) recordTimeouts(n *corev1.Node, tracked *nodeState, now time.Time) []command.Change {
	if !tracked.isHealthy(now) {
		return nil
	}
	if tracked.remote == liveness.AtOtherSite(n) && s.leaseBound(n, tracked, tracked.timeouts.Lease, now) == tracked.recordedLease {
		return nil
	}
	updated := n.DeepCopy()
	delete(updated.Annotations, liveness.OtherSiteAnnotation)
	if tracked.remote {
		metav1.SetMetaDataAnnotation(&updated.ObjectMeta, liveness.OtherSiteAnnotation, "true")
	}
	bound := s.leaseBound(n, tracked, s.timeoutsOf(updated).Lease, now)
	delete(updated.Annotations, liveness.LongestLeaseAnnotation)
	if bound > 0 {
		metav1.SetMetaDataAnnotation(&updated.ObjectMeta, liveness.LongestLeaseAnnotation, bound.String())
	}
	// This leader grants no lease longer than recordedLease or the cluster's own. A lower bound therefore applies
	// immediately, but a higher one only once it has been read back from the Node.
	tracked.recordedLease = min(tracked.recordedLease, bound) // either value may be the one that the next leader finds
	return []command.Change{command.Replace(n, updated)}
}

// leaseBound returns the value of [liveness.LongestLeaseAnnotation] for a node that is to get
// leases of the given length. It is lowered only when the rest of every earlier lease fits.
func (s *state) leaseBound(n *corev1.Node, tracked *nodeState, lease time.Duration, now time.Time) time.Duration {
	if recorded := liveness.LongestLease(n); recorded > lease && tracked.leaseExpiry.Sub(now) > max(lease, s.timeouts.Lease) {
		return recorded
	}
	if lease > s.timeouts.Lease {
		return lease
	}
	return 0 // the cluster's own lease covers it, so no annotation is needed
}

// isHealthy reports whether the node has sent this leader a recent heartbeat without a fault, and
// its Node shows no earlier failure.
func (m *nodeState) isHealthy(now time.Time) bool {
	recentHeartbeat := now.Sub(m.lastBeat) < overdueAfter && !m.firstBeat.IsZero()
	showsFailure := m.markedDown || m.readyUnknown
	return recentHeartbeat && m.fault.Reason == "" && !showsFailure
}
