package sim

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	heartbeats "github.com/troupe-sh/troupe/actors/control/liveness"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// TestIsolatedLeader drops the actors' messages to or from the leader, or between all nodes, while Raft works. An
// isolated leader must hand over before healthy nodes lose their leases for at-most-once pods, and only that node is
// fenced (its lease is declared ended). If all nodes are affected, none is fenced, and leadership must not circulate
// forever. A run of many seeds uses every fourth.
func TestIsolatedLeader(t *testing.T) {
	Run(t, func(w *World) {
		if *oneSeed == 0 && w.Seed()%4 != 0 {
			return
		}
		// Three servers and two workers (cluster_test.go) run at-most-once pods, without random elections, message loss
		// or long stalls. Hold, the pause after many nodes become unreachable together, is set to outlast the test.
		f := newFiveNodes(w)
		f.timeouts.Hold, f.group.stable = 5*time.Minute, true
		w.Stall, w.Wire.Loss, f.user.atMostOnce = 300*time.Millisecond, 0, true
		f.start()
		f.user.createController()
		w.Run(20 * time.Second)
		leader, term := f.group.leader.host.Name, f.group.term
		fault := pick(w, []string{"inbound", "outbound", "everywhere"})
		w.Wire.Drop = func(from, to string) bool {
			return fault == "everywhere" || fault == "inbound" && to == leader || fault == "outbound" && from == leader
		}
		// A lease lasts 15 seconds, so this covers several renewals.
		if w.Until(90*time.Second, func() bool {
			return fault != "everywhere" && slices.ContainsFunc(f.members, func(m *member) bool { return m.name != leader && !m.lease.valid() })
		}) {
			w.Failf("%s: a healthy node lost its lease", fault)
		}
		for _, record := range f.hub().List("nodes", "") {
			n := reconcile.Object(record).(*corev1.Node)
			if fenced := n.Annotations[liveness.LeaseEnded] != ""; fenced != (n.Name == leader && fault != "everywhere") {
				w.Failf("%s on %s: %s is fenced: %t", fault, leader, n.Name, fenced)
			}
		}
		// Each server may try the leadership once.
		if elections := int(f.group.term - term); elections > len(f.group.servers) {
			w.Failf("%s: %d elections", fault, elections)
		}
		w.Wire.Drop = nil
		f.user.quiesce()
		f.settle()
	})
}

// transfers models Raft's leadership transfer.
func (s *server) transfers() *heartbeats.Leadership {
	others := func(all []*server) []*server { return slices.DeleteFunc(all, func(o *server) bool { return o == s }) }
	return &heartbeats.Leadership{
		Responding: func() (ids []string) {
			for _, o := range others(s.connected()) {
				ids = append(ids, o.host.Who.Machine)
			}
			return ids
		},
		Transfer: func(context.Context) error {
			if s.group.leader != s || !s.writersHaveQuorum() {
				return errors.New("no voter can take over")
			}
			next := pick(s.group.w, others(s.writers()))
			s.stepDown()
			next.stepDown()
			s.group.elect(next)
			return nil
		},
	}
}
