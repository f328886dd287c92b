package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	execProbePeriod = 30 * time.Second // Docker's default for a health check
	// agedProbeTimeout lets probes pass while shortened intervals keep every core busy.
	agedProbeTimeout = 30 * time.Second
	// heapSettleTime lets an agent return the memory of a burst, which would otherwise hide or fake growth.
	heapSettleTime = time.Minute
	agingTimeout   = 3 * time.Hour
)

// agedNode measures the mixed workload, with exec probes, in its first minutes and after a day's periodic work.
// Only Troupe's agents can shorten their intervals, so Kubernetes has just its real age.
func agedNode(b *bench) {
	s := nodeSet{bench: b, theirs: startKubernetesNode(b)}
	var previousCounters, ourCounters string
	s.previous, previousCounters = startTimelapseNode(b, "the previous release", "bin/previous", "aged-previous-")
	s.ours, ourCounters = startTimelapseNode(b, "Troupe", "bin", "aged-")

	apps := withExecProbes(b.mixedApps())
	pods := countPods(apps)
	s.prepareMixedApps(apps)
	began := time.Now()
	s.each(func(n *node) { n.startMixedApps(apps) })
	time.Sleep(time.Duration(b.scaled(int(heapSettleTime))))
	young := s.compareIdle(idlePeriod{what: fmt.Sprintf("aged node, %d pods in their first minutes", pods), profile: "young", pods: pods})

	day, execSpan := time.Duration(b.scaled(int(24*time.Hour))), time.Duration(b.scaled(int(b.execSpan)))
	b.doPeriodicWork(map[string]int64{
		"listings":       int64(day / (30 * time.Second)),
		"usage samples":  int64(day / time.Minute),
		"image checks":   int64(day / (5 * time.Minute)),
		"network probes": countProbes(apps, day, func(p *corev1.Probe) bool { return p.Exec == nil }),
	}, previousCounters, ourCounters)
	// Exec probes follow, because so many new processes would slow the other work many times over.
	b.doPeriodicWork(map[string]int64{
		"exec probes": countProbes(apps, execSpan, func(p *corev1.Probe) bool { return p.Exec != nil }),
	}, previousCounters, ourCounters)
	time.Sleep(time.Duration(b.scaled(int(heapSettleTime))))
	old := s.compareIdle(idlePeriod{what: "after a day's work", profile: "old", pods: pods, memoryLimit: 0.3})

	b.add(figure{what: "  real age", ours: time.Since(began).Round(time.Minute).String()})
	b.add(figure{what: "  the exec probes are those of", ours: execSpan.String()})
	// A restart leaves garbage in a shim. A pod that gets no CPU time for long can fail its liveness probe.
	restarts := s.ours.countRestarts()
	b.add(figure{
		what: "  containers restarted meanwhile", ours: fmt.Sprint(restarts), limit: "0", missed: restarts > 0,
		baseline: fmt.Sprintf("%s %d, Kubernetes %d", s.previous.name, s.previous.countRestarts(), s.theirs.countRestarts()),
	})
	compare := func(what string, ours float64, name string, beside, limit float64) {
		b.add(figure{what: what, ours: fmt.Sprintf("%.0f MiB", ours), baseline: fmt.Sprintf("%s %.0f MiB", name, beside)}.withRatio(ours/beside, limit))
	}
	compare("  anonymous memory", old[s.ours], s.previous.name, old[s.previous], 0.7)
	compare("  its growth", old[s.ours], "first minutes", young[s.ours], 1.05)
	compare(previousRow, old[s.previous], "first minutes", young[s.previous], 0)
	b.add(figure{what: "  the largest shim", ours: s.ours.largestShim(pods), baseline: s.previous.name + " " + s.previous.largestShim(pods)})
}

// startTimelapseNode starts the programs that testdata/timelapse has built, and returns the directory of their counters.
func startTimelapseNode(b *bench, name, programs, profilePrefix string) (n *node, counters string) {
	counters, err := os.MkdirTemp("", "timelapse")
	must.Succeed(b, err)
	b.Cleanup(func() { os.RemoveAll(counters) })
	return startTroupeNode(b, name, filepath.Join(programs, "timelapse"), profilePrefix, "TIMELAPSE_DIR="+counters), counters
}

// withExecProbes gives a third of the pods an exec probe for readiness, and all probes a long timeout.
func withExecProbes(apps []appType) []appType {
	missing := countPods(apps) / 3
	for i := range apps {
		app := &apps[i]
		if app.readiness == nil && missing > 0 {
			missing -= app.replicas
			app.readiness = &corev1.Probe{
				ProbeHandler:  corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"true"}}},
				PeriodSeconds: int32(execProbePeriod.Seconds()),
			}
		}
		app.readiness, app.liveness = app.readiness.DeepCopy(), app.liveness.DeepCopy()
		for _, probe := range app.probes() {
			probe.TimeoutSeconds = int32(agedProbeTimeout.Seconds())
		}
	}
	return apps
}

// countProbes returns how often the selected probes of all pods run in span.
func countProbes(apps []appType, span time.Duration, selects func(*corev1.Probe) bool) (count int64) {
	for _, app := range apps {
		for _, probe := range app.probes() {
			if selects(probe) {
				count += int64(app.replicas) * int64(span.Seconds()) / int64(probe.PeriodSeconds)
			}
		}
	}
	return count
}

// doPeriodicWork shortens the agents' interval for each kind of work until they have done it that often.
// The kinds are those of testdata/timelapse/build.
func (b *bench) doPeriodicWork(work map[string]int64, counterDirs ...string) {
	b.Logf("each agent does this periodic work: %v", work)
	unfinished := map[string]int64{} // by the counter's path
	for _, dir := range counterDirs {
		for kind, count := range work {
			counter := filepath.Join(dir, kind)
			must.Succeed(b, os.WriteFile(counter, nil, 0o600))
			unfinished[counter] = count
		}
	}
	lab.Eventually(b, agingTimeout, "the agents have done their periodic work", func() error {
		for counter, count := range unfinished {
			if must.Get(os.Stat(counter))(b).Size() >= count {
				must.Succeed(b, os.Remove(counter))
				delete(unfinished, counter)
			}
		}
		if len(unfinished) > 0 {
			return fmt.Errorf("these counts are too low: %q", slices.Sorted(maps.Keys(unfinished)))
		}
		return nil
	})
}

func (n *node) countRestarts() (restarts int32) {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	for _, pod := range must.Get(n.client.CoreV1().Pods("").List(ctx, metav1.ListOptions{}))(n.b).Items {
		for _, c := range pod.Status.ContainerStatuses {
			restarts += c.RestartCount
		}
	}
	return restarts
}

// largestShim formats the anonymous memory of the largest of Troupe's shims.
func (n *node) largestShim(pods int) string {
	programs := n.programs(pods)
	shims := programs[slices.IndexFunc(programs, func(p program) bool { return p.name == shimProgram })]
	largest := 0.0
	for _, pid := range shims.pids {
		largest = max(largest, mebibytes(n.b, []int{pid}, "RssAnon"))
	}
	return fmt.Sprintf("%.2f MiB", largest)
}
