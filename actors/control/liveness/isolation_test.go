package liveness

import (
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/liveness"
)

// newFaultyWorld (faults_test.go) names the nodes n1, n2 and so on, servers first. w.run advances the time, with a
// heartbeat every second from each node that is not muted. Normally a node is marked after 4 s without one. The
// "witness" below is a worker whose heartbeats show that the leader is reachable.

// Heartbeats and Raft use different ports. If heartbeats fail with most servers that still respond to Raft, the
// fault is probably the leader's (n1). It then marks no node as unhealthy for some minutes, and transfers leadership
// if another leader is likely to do better.
func TestAnIsolatedLeaderMarksNoNode(t *testing.T) {
	both := []string{"n2", "n3"}
	for name, c := range map[string]struct {
		servers, workers           int
		responding, affected       []string // the servers that respond to Raft; the nodes whose heartbeats fail
		returned, transfers, marks bool     // n1 has just regained leadership; the two expected outcomes
	}{
		"the leader's firewall":     {servers: 3, responding: both, affected: both, transfers: true},
		"with a worker":             {servers: 3, workers: 1, responding: both, affected: []string{"n2", "n3", "n4"}, transfers: true},
		"leadership has returned":   {servers: 3, responding: both, affected: both, returned: true},
		"most nodes are healthy":    {servers: 3, workers: 3, responding: both, affected: both},
		"two servers":               {servers: 2, responding: both[:1], affected: both[:1]},
		"two servers and a witness": {servers: 2, workers: 1, responding: both[:1], affected: both[:1], marks: true},
		"a follower's firewall":     {servers: 3, responding: both, affected: both[:1], marks: true},
		"two of five are down":      {servers: 5, responding: []string{"n4", "n5"}, affected: both, marks: true},
	} {
		for _, inbound := range []bool{true, false} { // heartbeats are lost, or report that the leader cannot connect
			w := newFaultyWorld(t, c.servers, c.workers, "")
			w.s.self, w.s.regainedLeadership, w.responding = "n1", c.returned, c.responding
			w.run(5 * time.Second)
			for _, node := range c.affected {
				w.mute[node], w.faults[node] = inbound, liveness.Fault{Reason: liveness.UnreachableFromLeader}
			}
			w.run(6 * time.Second)
			early := w.transferred
			w.run(4 * time.Minute)
			if early != c.transfers || w.transferred != c.transfers || (w.unhealthyNodes() != "") != c.marks {
				t.Errorf("%s, inbound=%t: transferred=%t (in time: %t), marked %q", name, inbound, w.transferred, early, w.unhealthyNodes())
			}
			if w.run(7 * time.Minute); w.unhealthyNodes() == "" {
				t.Errorf("%s, inbound=%t: the leader waits forever", name, inbound)
			}
		}
	}
}
