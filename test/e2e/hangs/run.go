package hangs

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"sync"
	"testing"

	"golang.org/x/sync/semaphore"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/apps"
)

// Options selects the cases and the programs.
type Options struct {
	Focus    string // a regular expression for ROW/NODES
	Programs string // the directory with the programs to test
	Logs     string // the directory for the logs of failed cases
	Agents   int    // how many agents run at a time
}

// plan is a cluster and the rows that run on it.
type plan struct {
	name  string
	size  int
	setup setup
	harm  []apps.Harm
	rows  []row
}

// planClusters returns the clusters for the selected cases. Shared clusters take longest, so they come first.
func planClusters(focus *regexp.Regexp) []*plan {
	var plans []*plan
	shared := map[int]*plan{} // by size
	for _, section := range sections {
		for _, r := range section.rows {
			for _, size := range r.nodes {
				if !focus.MatchString(caseName(r.name, size)) {
					continue
				}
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
		}
	}
	return plans
}

func caseName(row string, size int) string { return fmt.Sprintf("%s/%d", row, size) }

// Run runs the selected cases. They mostly wait, so many clusters run concurrently, but only one
// per two CPUs is starting at any time. More would starve the others, whose watchdogs then rightly do nothing.
func Run(t *testing.T, o Options) {
	o.Programs = must.Get(filepath.Abs(o.Programs))(t)
	plans := planClusters(must.Get(regexp.Compile(o.Focus))(t))
	if len(plans) == 0 {
		t.Fatalf("no case matches %q; cases have names such as %s", o.Focus, caseName(processRows[0].name, 3))
	}
	lab.Admit(t, 1) // once for all clusters, because the lab's limit is meant for busy agents
	agents := semaphore.NewWeighted(int64(o.Agents))
	starting := make(chan struct{}, max(1, runtime.NumCPU()/2))
	var running sync.WaitGroup
	defer running.Wait()
	for _, p := range plans {
		weight := int64(min(p.size, o.Agents))
		must.Succeed(t, agents.Acquire(t.Context(), weight))
		starting <- struct{}{}
		started := sync.OnceFunc(func() { <-starting })
		running.Go(func() {
			defer agents.Release(weight)
			defer started()
			t.Run(fmt.Sprintf("%s-%d", p.name, p.size), func(t *testing.T) { p.run(t, o, started) })
		})
	}
}

// run starts the cluster, calls started, and runs the rows.
func (p *plan) run(t *testing.T, o Options, started func()) {
	c := &cluster{options: o, setup: p.setup}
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
