package liveness

import (
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/liveness"
)

// An upgraded agent is "on trial" until it proves healthy or is rolled back. If the quorum depends on it, there may
// be no leader to renew the nodes' leases meanwhile, and their at-most-once pods would be killed. All leases must
// then cover the trial. newFaultyWorld takes the numbers of servers and workers, and annotate a node's number.
//
// The fixture (state_test.go) names its nodes n1, n2 and so on, servers first. UpgradeAnnotation puts a node on trial,
// and its value is the lease that the trial needs. The default lease is 15 s. An at-most-once pod must never run twice,
// so it runs only while its node has a lease.

func TestAllLeasesOutlastATrialThatCostsTheQuorum(t *testing.T) {
	const usual = 15 * time.Second
	for name, c := range map[string]struct {
		servers, onTrial int
		lease            time.Duration
	}{
		"the only server":      {1, 1, time.Minute},
		"one of two servers":   {2, 2, time.Minute},
		"one of three servers": {3, 1, usual},
		"a worker":             {1, 2, usual},
	} {
		t.Run(name, func(t *testing.T) {
			w := newFaultyWorld(t, c.servers, 4-c.servers, "")
			w.annotate(c.onTrial, liveness.UpgradeAnnotation, "1m")
			w.run(5 * time.Second)
			w.wantLease("n4", c.lease)
			w.annotate(c.onTrial, liveness.UpgradeAnnotation, "")
			w.wantLease("n4", usual)
		})
	}
}

// The server gets its long lease only after every healthy node has one. Each wantLease grants a lease.
func TestTheOnlyServerGetsTheLeaseForItsTrialLast(t *testing.T) {
	w := newFaultyWorld(t, 1, 2, "")
	w.stopHeartbeats("n3") // which must not block the upgrade
	w.run(10 * time.Second)
	w.annotate(1, liveness.UpgradeAnnotation, "1m")
	w.write()
	w.wantLease("n1", 15*time.Second)
	w.wantLease("n2", time.Minute)
	w.wantLease("n1", time.Minute)
}

func TestWhyNamesTheStepForAnUnreachableNodeOnTrial(t *testing.T) {
	w := newFaultyWorld(t, 1, 4, "")
	w.annotate(2, liveness.UpgradeAnnotation, "1m")
	w.annotate(3, liveness.UpgradeAnnotation, "1m")
	w.run(5 * time.Second)
	w.stopHeartbeats("n3")
	w.stopHeartbeats("n4")
	w.run(2 * time.Minute)
	for node, want := range map[string]bool{"n2": false, "n3": true, "n4": false} {
		text := w.s.explain(node, w.now).GetText()
		if got := strings.Contains(text, "on probation for an upgrade: to roll it back, kill"); got != want {
			t.Errorf("node %s %s; want the rollback advice only for n3", node, text)
		}
	}
}
