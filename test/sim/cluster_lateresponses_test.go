package sim

import (
	"slices"
	"testing"
	"time"
)

// TestLateHeartbeatResponses delays the actors' messages by several heartbeat intervals, while Raft works. No node may
// lose its lease for at-most-once pods. One node is then cut off with responses still in flight, and no pod may run
// twice. A run of many seeds uses every fourth.
func TestLateHeartbeatResponses(t *testing.T) {
	Run(t, func(w *World) {
		if *oneSeed == 0 && w.Seed()%4 != 0 {
			return
		}
		// Random elections, message loss and long stalls are turned off, so that the delay is the only fault.
		f := newFiveNodes(w)
		f.group.stable = true
		w.Stall, w.Wire.Loss, f.user.atMostOnce = 300*time.Millisecond, 0, true
		f.start()
		for range 3 {
			f.user.createController()
		}
		w.Run(20 * time.Second)

		// The delay grows in steps, because a sudden one is a gap in the heartbeats, which makes a node unreachable.
		fast := w.Wire
		hasLapsed := func() bool {
			return slices.ContainsFunc(f.members, func(m *member) bool { return !m.lease.valid() })
		}
		for oneWay := 700 * time.Millisecond; oneWay < 4*time.Second; oneWay += time.Second {
			w.Wire.Min, w.Wire.Max = oneWay, oneWay+20*time.Millisecond
			if w.Until(20*time.Second, hasLapsed) {
				w.Failf("a lease expired with a round trip of %s", 2*oneWay)
			}
		}

		isolated := []string{pick(w, f.members).name}
		f.cutSite(isolated, true)
		w.Run(w.between(time.Second, 10*time.Second))
		w.Wire = fast
		w.Run(40 * time.Second)
		f.cutSite(isolated, false)
		f.user.quiesce()
		f.settle()
	})
}
