// Command bench measures Troupe and prints each figure next to a baseline, such as bare
// containerd or the disk's fsync rate. Ratios carry over to other hardware better than
// times do. It needs root and the programs that "make bench" builds.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"k8s.io/cli-runtime/pkg/printers"

	"github.com/troupe-sh/troupe/test/lab"
)

func main() {
	if len(os.Args) == 2 && os.Args[1] == hollowCommand {
		runHollowNodes()
		return
	}
	only := flag.String("only", "", "run only the benchmark of this name, or else those whose names contain this text")
	profiles := flag.String("profiles", "", "directory for profiles of the agent under load; profiling slows the agent slightly")
	small := flag.Bool("small", false, `run "whole node", "mixed workload" and "aged node" at a twentieth of their size, to test the benchmarks themselves`)
	execSpan := flag.Duration("exec-probes", 2*time.Hour, `the time whose exec probes "aged node" runs; those of 24h take two hours of CPU time`)
	flag.Parse()
	selected, err := selectMeasures(measures, *only)
	if err == nil && *profiles != "" {
		err = os.MkdirAll(*profiles, 0o755)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	// The measured programs inherit the environment, and must run with their defaults.
	os.Unsetenv("GOGC")
	os.Unsetenv("GOMEMLIMIT")
	b := &bench{profiles: *profiles, small: *small, execSpan: *execSpan}
	if !b.run(interruptContext(), selected, os.Stdout) {
		os.Exit(1)
	}
}

// interruptContext returns a context that the first SIGINT or SIGTERM cancels. A second
// signal ends the process at once, which leaves the current benchmark's agents running.
func interruptContext() context.Context {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(ctx, func() {
		stop()
		fmt.Fprintln(os.Stderr, "stopping after the current benchmark; interrupt again to exit without cleaning up")
	})
	return ctx
}

// measure is one benchmark.
type measure struct {
	name string
	f    func(*bench)
}

// measures lists all benchmarks, in the order of the output.
var measures = []measure{
	{"pods", pods},
	{"dual-stack pod start", dualStackPods},
	{"rollout", rollout},
	{"images", images},
	{"services", services},
	{"policies", policies},
	{"ingress routes", ingressRoutes},
	{"ingress under load", ingressLoad},
	{"start", startToReady},
	{"container start", containerStart},
	{"endpoint", endpoint},
	{"writes", writes},
	{"names", dnsThroughput},
	{"endpoints", dnsPropagation},
	{"whole node", wholeNode},
	{"mixed workload", mixedWorkload},
	{"aged node", agedNode},
	{"memory of pods", podMemory},
	{"machines", machines},
	{"failover", failover},
	{"upgrade", upgrade},
	{"starvation", starvation},
	{"floating addresses", floatingAddresses},
	{"wireguard", wireGuard},
	{"scaling", scaling},
	{"wake from sleep", wake},
	{"sleeping apps", sleepers},
	{"neighbours on shared cores", neighbours(false)},
	{"neighbours on exclusive cores", neighbours(true)},
	{"CRDs", crds},
	{"stored Secrets", storedSecrets},
	{"stored CRDs", storedCRDs},
	{"volumes with large files", volumes(largeFiles)},
	{"volumes with small files", volumes(smallFiles)},
	{"watching for problems", problemChecks},
	{"lists", lists},
	{"api cost", apiCost},
	{"hollow nodes", hollowNodes},
	{"growth of a machine", nodeGrowth},
	{"growth of a cluster", clusterGrowth},
}

// selectMeasures returns the benchmark whose name equals text, or else those whose names contain it.
func selectMeasures(all []measure, text string) ([]measure, error) {
	var selected []measure
	var names []string
	for _, m := range all {
		if m.name == text {
			return []measure{m}, nil
		}
		if strings.Contains(m.name, text) {
			selected = append(selected, m)
		}
		names = append(names, m.name)
	}
	if len(selected) == 0 {
		return nil, fmt.Errorf("-only %q matches no benchmark; choose from: %s", text, strings.Join(names, ", "))
	}
	return selected, nil
}

// figure is one line of the table.
type figure struct {
	what, ours, baseline, ratio, limit string
	missed                             bool
}

// withRatio sets the figure's ratio to its baseline, and its upper limit unless that is 0.
func (f figure) withRatio(ratio, limit float64) figure {
	f.ratio = fmt.Sprintf("%.2f", ratio)
	if limit > 0 {
		f.limit, f.missed = fmt.Sprintf("≤ %.2f ×", limit), ratio > limit
	}
	return f
}

// bench collects figures.
type bench struct {
	lab.TB   // of the running benchmark
	profiles string
	small    bool
	execSpan time.Duration
	figures  []figure // of the running benchmark
}

// scaled returns a size, which -small reduces.
func (b *bench) scaled(size int) int {
	if b.small {
		return max(1, size/20)
	}
	return size
}

// run runs the benchmarks, prints each one's figures to out when it ends, and reports whether
// all of them completed. When ctx is canceled, it waits for the current benchmark to clean up,
// discards that benchmark's figures and starts no other.
func (b *bench) run(ctx context.Context, all []measure, out io.Writer) bool {
	ok := true
	for _, m := range all {
		fmt.Fprintf(os.Stderr, "measuring %s\n", m.name)
		b.figures = nil
		ok = lab.Outside(os.Stderr, func(t lab.TB) {
			b.TB = t
			m.f(b)
		}) && ok
		if ctx.Err() != nil {
			// Ctrl-C also kills the load generators, so these figures may be wrong.
			return false
		}
		b.print(out)
	}
	return ok
}

// ratio adds a figure whose median must stay below limit × the baseline's, unless limit is 0.
func (b *bench) ratio(what string, ours []time.Duration, name string, beside []time.Duration, limit float64) {
	r := float64(percentile(ours, 50)) / float64(percentile(beside, 50))
	b.add(figure{what: what, ours: formatMedian(ours), baseline: name + " " + formatMedian(beside)}.withRatio(r, limit))
}

// addWithoutLimit adds a figure and its baseline, for information only.
func (b *bench) addWithoutLimit(what string, ours, beside time.Duration) {
	b.figures = append(b.figures, figure{what: what, ours: round(ours), baseline: "raw " + round(beside), ratio: fmt.Sprintf("%.2f", float64(ours)/float64(beside))})
}

func (b *bench) add(f figure) { b.figures = append(b.figures, f) }

func (b *bench) print(out io.Writer) {
	w := printers.GetNewTabWriter(out)
	fmt.Fprintln(w, "WHAT\tTROUPE\tBESIDE IT\tRATIO\tTO REACH\t")
	for _, f := range b.figures {
		verdict := ""
		switch {
		case f.missed:
			verdict = "missed"
		case f.limit != "":
			verdict = "reached"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", f.what, f.ours, f.baseline, f.ratio, f.limit, verdict)
	}
	w.Flush()
}

func round(d time.Duration) string {
	if d > 10*time.Second {
		return d.Round(100 * time.Millisecond).String()
	}
	return d.Round(100 * time.Microsecond).String()
}

// percentile returns the pth percentile, without interpolation.
func percentile(all []time.Duration, p int) time.Duration {
	all = slices.Sorted(slices.Values(all))
	return all[min(len(all)-1, len(all)*p/100)]
}

// formatMedian formats the median to three digits, with half the interquartile range as a percentage.
func formatMedian(all []time.Duration) string {
	median, unit := percentile(all, 50), time.Duration(1)
	for median/unit >= 1000 {
		unit *= 10
	}
	return fmt.Sprintf("%s ±%.0f%%", median.Round(unit), 50*float64(percentile(all, 75)-percentile(all, 25))/float64(max(median, 1)))
}
