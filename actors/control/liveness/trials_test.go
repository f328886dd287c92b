package liveness

import (
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/liveness"
)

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

func TestTheOnlyServerGetsTheLeaseForItsTrialLast(t *testing.T) {
	w := newFaultyWorld(t, 1, 2, "")
	w.silence("n3") // which must not block the upgrade
	w.run(10 * time.Second)
	w.annotate(1, liveness.UpgradeAnnotation, "1m")
	w.write()
	w.wantLease("n1", 15*time.Second)
	w.wantLease("n2", time.Minute)
	w.wantLease("n1", time.Minute)
}
