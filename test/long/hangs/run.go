package hangs

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"testing"

	"golang.org/x/sync/semaphore"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/apps"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

// plan is a cluster and the rows that run on it.
type plan struct {
	name  string
	size  int
	setup setup
	harm  []apps.Harm
	rows  []row
}

// A testCase is a row on a cluster of one size.
type testCase struct {
	row  row
	size int
}

func allCases() (cases []testCase) {
	for _, section := range sections {
		for _, r := range section.rows {
			for _, size := range r.nodes {
				cases = append(cases, testCase{r, size})
			}
		}
	}
	return cases
}

// planClusters returns the clusters for the cases. Shared clusters take longest, so they come first.
func planClusters(cases []testCase) []*plan {
	var plans []*plan
	shared := map[int]*plan{} // by size
	for _, c := range cases {
		r, size := c.row, c.size
		switch {
		case !r.shared:
			plans = append(plans, &plan{name: r.name, size: size, setup: r.setup, harm: r.harm, rows: []row{r}})
		case shared[size] == nil:
			shared[size] = &plan{name: "shared", size: size, rows: []row{r}}
			plans = slices.Insert(plans, 0, shared[size])
		default:
			shared[size].rows = append(shared[size].rows, r)
		}
	}
	return plans
}

func caseName(row string, size int) string { return fmt.Sprintf("%s/%d", row, size) }

// Run runs the selected cases. They mostly wait, so up to maxAgents agents run concurrently, but only one cluster
// per two CPUs is starting at any time. More would starve the others, whose watchdogs then rightly do nothing.
func Run(t *testing.T, maxAgents int) {
	plans := planClusters(harness.Select(t, allCases(), func(c testCase) string { return caseName(c.row.name, c.size) }))
	lab.Admit(t, 1) // once for all clusters, because the lab's limit is meant for busy agents
	agents := semaphore.NewWeighted(int64(maxAgents))
	starting := make(chan struct{}, max(1, runtime.NumCPU()/2))
	var running sync.WaitGroup
	defer running.Wait()
	for _, p := range plans {
		weight := int64(min(p.size, maxAgents))
		must.Succeed(t, agents.Acquire(t.Context(), weight))
		starting <- struct{}{}
		started := sync.OnceFunc(func() { <-starting })
		running.Go(func() {
			defer agents.Release(weight)
			defer started()
			t.Run(fmt.Sprintf("%s-%d", p.name, p.size), func(t *testing.T) { p.run(t, started) })
		})
	}
}

// run starts the cluster, calls started, and runs the rows.
func (p *plan) run(t *testing.T, started func()) {
	c := &cluster{setup: p.setup}
	base := &scenario{cluster: c, t: t, namespace: "default"}
	must.Succeed(t, os.RemoveAll(base.logDir()))
	defer base.saveLogsIfFailed()
	c.start(t, p.size)
	base.bindHosts()
	base.startBystanders()
	started()

	var running sync.WaitGroup
	for _, r := range p.rows {
		running.Go(func() {
			t.Run(r.name, func(t *testing.T) {
				s := &scenario{cluster: c, t: t, namespace: r.name}
				s.bindHosts()
				defer s.saveLogsIfFailed() // before the cleanups end the fault
				s.troupe("create", "namespace", s.namespace)
				r.run(s)
				s.checkProtectedApps()
			})
		})
	}
	running.Wait()
	base.checkBystanders(p.harm)
}
