package raftlog

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal/suite"
	"github.com/troupe-sh/troupe/internal/must"
)

// BenchmarkFailover measures the time from a leader's crash to the next write, with three servers. They run in this
// process (cluster_test.go). A Heartbeat of 0 selects the production timeout of 500 ms instead of the fixture's second.
// After each round, the old leader restarts and catches up (Settled).
func BenchmarkFailover(b *testing.B) {
	c := newCluster(b, func(o *Options) { o.Heartbeat = 0 })
	c.start(3)
	var took []time.Duration
	for i := range b.N {
		c.write("before", fmt.Sprint(i))
		c.awaitConverged()
		l := c.leader()
		others := c.followers(l)
		begun := time.Now()
		c.kill(l)
		for n := 0; others[n%2].propose(b.Context(), suite.Set("after", fmt.Sprint(i))) != nil; n++ {
			time.Sleep(time.Millisecond)
		}
		took = append(took, time.Since(begun))
		must.Succeed(b, c.open(l, false))
		await(b, l.Settled(), "settled replica")
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Milliseconds()), "p50-ms")
	b.ReportMetric(float64(took[len(took)-1].Milliseconds()), "worst-ms")
}
