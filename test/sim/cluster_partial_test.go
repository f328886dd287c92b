package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/node/heartbeat"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// TestPartialFailure gives one node a lasting fault, with which it can still send heartbeats. The leader must fence
// it, that is, let its lease for at-most-once pods expire and record that in its Node. The cluster must settle when
// the fault ends. TestCluster mixes shorter faults of these kinds with others. A run of many seeds uses every fourth.
func TestPartialFailure(t *testing.T) {
	Run(t, func(w *World) {
		if *oneSeed == 0 && w.Seed()%4 != 0 {
			return
		}
		// The cluster has three servers and two workers (cluster_test.go). The NotReady timeout is shortened from 30
		// seconds, and the simulator's random stalls are kept too short to cost a lease.
		f := newFiveNodes(w)
		f.timeouts.NotReady = 8 * time.Second
		f.start()
		w.Stall, f.user.atMostOnce = 300*time.Millisecond, true
		f.user.createController()
		w.Run(5 * time.Second)
		m, fault := pick(w, f.members), pick(w, partialFaults)
		heal := fault.inject(m)
		if !w.Until(5*time.Minute, func() bool {
			record, _ := f.hub().Get(api.Key{Resource: "nodes", Name: m.name})
			n := reconcile.Object(record).(*corev1.Node)
			return liveness.FaultOf(n).Reason == fault.reason && n.Annotations[liveness.LeaseEnded] != ""
		}) {
			w.Failf("%s is not fenced as %s", m.name, fault.reason)
		}
		if m.lease.valid() {
			w.Failf("%s is fenced but has a lease", m.name)
		}
		w.Run(w.between(0, 10*time.Second))
		heal()
		f.user.quiesce()
		f.settle()
	})
}

// partialFaults are a hanging disk, a failing disk and a firewall, each with the reason that the leader must record.
var partialFaults = []struct {
	reason string // if the fault lasts
	inject func(*member) (heal func())
}{
	{liveness.DataDirectoryFailed, func(m *member) func() { return m.breakDisk(nil) }},
	{liveness.DataDirectoryFailed, func(m *member) func() { return m.breakDisk(errBroken) }},
	{liveness.UnreachableFromLeader, (*member).dropInbound},
}

func (d *clusterInjector) failPartially() {
	d.healLater(pick(d.w, partialFaults).inject(d.randomNode()))
}

// diskFault stops a node's replica and the changes to its containers.
type diskFault struct {
	since time.Duration
	err   error // nil: the disk has stalled
}

// breakDisk makes the node's disk fail with err, or hang if err is nil.
func (m *member) breakDisk(err error) (heal func()) {
	set := func(fault *diskFault) {
		m.w.Note("%s has the disk fault %+v", m.name, fault)
		if m.diskFault = fault; m.server != nil {
			m.server.diskFault = fault
		}
	}
	set(&diskFault{m.w.now, err})
	return func() { set(nil) }
}

// diskError fails a call that needs the disk. Simulated work cannot block, so a stall fails it too.
func (m *machine) diskError(call string) error {
	if m.diskFault == nil || call == "Version" {
		return nil
	}
	return fmt.Errorf("%s: %w", call, errBroken)
}

// dropInbound drops the connections that other nodes open. A worker still receives objects, because it opens its watch
// stream itself.
func (m *member) dropInbound() (heal func()) {
	set := func(drop bool) {
		m.firewalled = drop
		for _, other := range m.five.members {
			if other != m {
				m.w.CutOff(other.name, m.name, drop)
			}
		}
	}
	set(true)
	return func() { set(false) }
}

func (m *member) health() heartbeat.Health {
	h := heartbeat.Health{Disconnected: m.leader() == ""}
	if fault := m.diskFault; fault != nil {
		h.DiskPending, h.DiskError = m.w.now-fault.since, fault.err
	}
	return h
}

// writers returns the servers in contact with s that can store an entry or a vote.
func (s *server) writers() []*server {
	return slices.DeleteFunc(s.connected(), func(o *server) bool { return o.diskFault != nil })
}

func (s *server) writersHaveQuorum() bool { return len(s.writers())*2 > len(s.group.servers) }

// resigns reports whether a leader gives up because of its disk, as in package raftlog. The 3 seconds are that
// package's default stall timeout.
func (s *server) resigns() bool {
	fault := s.diskFault
	return s.leads && fault != nil && (fault.err != nil || s.group.w.now-fault.since > 3*time.Second && s.writersHaveQuorum())
}
