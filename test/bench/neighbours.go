package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/test/lab"
)

const neighbour = `apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  terminationGracePeriodSeconds: 1
  activeDeadlineSeconds: 600
  containers: [{name: c, image: "troupe-test:1", command: [sh, -c, %q], resources: {%s}}]
`

const (
	wantSamples    = 10_000                 // both with and without the neighbour
	chunks         = 5                      // the samples are split into chunks to estimate the noise
	maxRuns        = 10                     // of the client
	clientDuration = 15 * time.Second       // per run
	turn           = 300 * time.Millisecond // short, because a machine's speed varies by over 10% within seconds
)

// noisyNeighbours are workloads that run until their pod is deleted.
var noisyNeighbours = []struct{ name, script string }{
	{"allocates", "while :; do troupe-test memory 1Gi; done"},
	{"forks", "while :; do sh -c 'while :; do sleep 1 & done' 2>/dev/null; done"},
	{"logs", "exec troupe-test count --rate 0 --width 200"},
	{"writes", "while :; do dd if=/dev/zero of=/file bs=1M count=200 conv=fsync 2>/dev/null; done"},
}

// neighbours measures a server's latency next to a noisy pod with a small CPU request and no CPU limit.
func neighbours(exclusive bool) func(*bench) {
	return func(b *bench) {
		h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b), Flags: []string{"--exclusive-cores=" + strconv.FormatBool(exclusive)}})
		h.LoadImages("troupe-test")
		run := func(name, script, resources string) {
			h.TroupeIn(fmt.Sprintf(neighbour, name, script, resources), "apply", "-f", "-")
			h.Troupe("wait", "pod", name, "--for=condition=Ready", "--timeout=2m")
		}
		run("server", "exec troupe-test serve", "limits: {cpu: 1, memory: 100Mi}")
		cores := map[bool]string{false: "shared cores", true: "its own core"}[exclusive]
		for _, n := range noisyNeighbours {
			run(n.name, n.script, "requests: {cpu: 10m}, limits: {memory: 200Mi}")
			time.Sleep(2 * time.Second) // let the load build up
			group := cgroup.Path(h.Cgroup, "burstable", strings.TrimSpace(h.Troupe("get", "pod", n.name, "-o", "jsonpath={.metadata.uid}")))
			var alone, beside []time.Duration
			for i := 0; i < maxRuns && min(len(alone), len(beside)) < wantSamples; i++ {
				a, o := measureAlternating(b, h, group)
				alone, beside = append(alone, a...), append(beside, o...)
			}
			what := fmt.Sprintf("an answer on %s, beside a pod that %s", cores, n.name)
			if got := min(len(alone), len(beside)); got < wantSamples/2 {
				b.add(figure{what: what, ours: fmt.Sprintf("the host disturbed all but %d", got), limit: "≤ 1.10 ×", missed: true})
			} else {
				for _, p := range []int{50, 90, 99} {
					b.ratio(fmt.Sprintf("%s, p%d", what, p), chunkPercentiles(beside, p), "alone", chunkPercentiles(alone, p), 1.1)
				}
			}
			h.Troupe("delete", "pod", n.name)
		}
	}
}

// measureAlternating measures latency while the neighbour's cgroup is alternately frozen and thawed. The client
// runs in the server's pod, because outside it would have no CPU share of its own.
func measureAlternating(b *bench, h *lab.Host, group string) (alone, beside []time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	defer func() { must.Succeed(b, cgroup.Thaw(group)) }()
	printed := make(chan string, 1)
	go func() {
		out, _, _ := h.TryTroupe("", "exec", "server", "--", "troupe-test", "latency", "http://127.0.0.1:8080/", clientDuration.String())
		printed <- out
	}()
	time.Sleep(turn)
	var frozen, thawed spans
	for end := time.Now().Add(clientDuration - 4*turn); time.Now().Before(end); {
		must.Succeed(b, cgroup.Freeze(ctx, group))
		unix.Sync() // flush the neighbour's dirty pages
		frozen.record(b)
		must.Succeed(b, cgroup.Thaw(group))
		thawed.record(b)
	}
	for request := range slices.Chunk(strings.Fields(<-printed), 2) {
		var began int64
		var took time.Duration
		_, err := fmt.Sscan(strings.Join(request, " "), &began, &took)
		must.Succeed(b, err)
		if at := time.Unix(0, began); frozen.contain(at) {
			alone = append(alone, took)
		} else if thawed.contain(at) {
			beside = append(beside, took)
		}
	}
	return alone, beside
}

// spans are periods with almost no CPU steal time. At other times, tail latency reflects the hypervisor rather
// than the neighbour.
type spans [][2]time.Time

// record waits for one turn, and adds it to s unless the hypervisor disturbed it.
func (s *spans) record(b *bench) {
	time.Sleep(turn / 3) // let the load stop or build up
	from, before := time.Now(), stealTime(b)
	time.Sleep(turn)
	if to := time.Now(); stealTime(b)-before <= 1 {
		*s = append(*s, [2]time.Time{from, to})
	}
}

func (s spans) contain(at time.Time) bool {
	return slices.ContainsFunc(s, func(span [2]time.Time) bool { return at.After(span[0]) && at.Before(span[1]) })
}

// stealTime returns the total CPU steal time, in hundredths of a second.
func stealTime(b *bench) int {
	stat, err := os.ReadFile("/proc/stat")
	must.Succeed(b, err)
	n, err := strconv.Atoi(strings.Fields(string(stat))[8])
	must.Succeed(b, err)
	return n
}

// chunkPercentiles returns the pth percentile of each chunk of the samples.
func chunkPercentiles(took []time.Duration, p int) (all []time.Duration) {
	for stretch := range slices.Chunk(took, len(took)/chunks+1) {
		all = append(all, percentile(stretch, p))
	}
	return all
}
