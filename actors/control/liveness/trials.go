package liveness

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// With one or two servers, nobody grants leases while a server's new agent hangs in an upgrade's trial.
// The leases of all nodes must then outlast that trial.

// plannedOutage returns how long a trial can leave the cluster without a quorum.
func plannedOutage(nodes []*corev1.Node) (outage time.Duration) {
	servers := 0
	for _, n := range nodes {
		if n.Annotations[api.JournalAnnotation] != "" {
			servers++
			outage = max(outage, liveness.UpgradeTimeout(n))
		}
	}
	if servers >= 3 {
		return 0
	}
	return outage
}

// timeoutsOf returns the timeouts of n, with a lease that outlasts the planned outage.
func (s *state) timeoutsOf(n *corev1.Node) liveness.Patience {
	timeouts := s.timeouts.For(n)
	timeouts.Lease = max(timeouts.Lease, s.plannedOutage)
	return timeouts
}

// readyForOutage reports whether each healthy node that is not on trial has a lease for the planned outage.
func (s *state) readyForOutage(now time.Time) bool {
	for _, tracked := range s.nodes {
		if !tracked.onTrial && tracked.isHealthy(now) && tracked.lastLease < s.plannedOutage {
			return false
		}
	}
	return true
}
