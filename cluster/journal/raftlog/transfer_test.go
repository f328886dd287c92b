package raftlog

import (
	"sync/atomic"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

// A witness is a server that votes but runs no workloads. A transfer without a target must choose another server.
// c.start(3) runs three voters (cluster_test.go), and Options.Known tells them which one is the witness. Before each
// transfer all have the same log, so the witness is as eligible as the other follower.
func TestLeadershipGoesToAWitnessOnlyOnRequest(t *testing.T) {
	t.Parallel()
	var witness atomic.Value
	c := newCluster(t, func(o *Options) {
		known := o.Known
		o.Known = func() []KnownServer {
			all := known()
			for i := range all {
				all[i].Witness = all[i].ID == witness.Load()
			}
			return all
		}
	})
	c.start(3)
	third := c.followers(c.leader())[0]
	witness.Store(third.ID())
	for range 3 {
		c.write("key", "value")
		c.awaitConverged()
		before := c.leader()
		if err := before.TransferLeadership(t.Context()); err != nil {
			t.Fatal(err)
		}
		if after := c.leader(); after == third {
			t.Fatal("the witness has become the leader")
		}
	}
	if err := c.leader().TransferLeadershipTo(t.Context(), []string{"unknown"}); err == nil {
		t.Error("leadership went to a server that was not requested")
	}
	must.Eventually(t, waitTimeout, "the requested server leads", func() bool {
		l := c.leader()
		return l == third || l.TransferLeadershipTo(t.Context(), []string{third.ID()}) == nil && c.leader() == third
	})
}
