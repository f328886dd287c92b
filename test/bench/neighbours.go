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
	answers   = 10_000                 // that are wanted of each side
	stretches = 5                      // into which they are cut, to tell the noise
	runsMost  = 10                     // of the client
	asking    = 15 * time.Second       // in each of them
	turn      = 300 * time.Millisecond // a machine's own speed changes by more than a tenth within seconds
)

// nuisances go on until their pod is deleted.
var nuisances = []struct{ name, script string }{
	{"allocates", "while :; do troupe-test memory 1Gi; done"},
	{"forks", "while :; do sh -c 'while :; do sleep 1 & done' 2>/dev/null; done"},
	{"logs", "exec troupe-test count --rate 0 --width 200"},
	{"writes", "while :; do dd if=/dev/zero of=/file bs=1M count=200 conv=fsync 2>/dev/null; done"},
}

// neighbours measures how fast a server answers beside a pod that asks for little,
// has no limit of CPU, and takes what it gets.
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
		for _, n := range nuisances {
			run(n.name, n.script, "requests: {cpu: 10m}, limits: {memory: 200Mi}")
			time.Sleep(2 * time.Second) // until it is in full swing
			group := cgroup.Path(h.Cgroup, "burstable", strings.TrimSpace(h.Troupe("get", "pod", n.name, "-o", "jsonpath={.metadata.uid}")))
			var alone, beside []time.Duration
			for i := 0; i < runsMost && min(len(alone), len(beside)) < answers; i++ {
				a, o := inTurns(b, h, group)
				alone, beside = append(alone, a...), append(beside, o...)
			}
			what := fmt.Sprintf("an answer on %s, beside a pod that %s", cores, n.name)
			if got := min(len(alone), len(beside)); got < answers/2 {
				b.add(figure{what: what, ours: fmt.Sprintf("the host disturbed all but %d", got), limit: "≤ 1.10 ×", missed: true})
			} else {
				for _, p := range []int{50, 90, 99} {
					b.ratio(fmt.Sprintf("%s, p%d", what, p), ofEach(beside, p), "alone", ofEach(alone, p), 1.1)
				}
			}
			h.Troupe("delete", "pod", n.name)
		}
	}
}

// inTurns measures with a group frozen and thawed. The client is in the server's pod: one
// outside would have no share of its own.
func inTurns(b *bench, h *lab.Host, group string) (alone, beside []time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	defer func() { b.must(cgroup.Thaw(group)) }()
	printed := make(chan string, 1)
	go func() {
		out, _, _ := h.TryTroupe("", "exec", "server", "--", "troupe-test", "latency", "http://127.0.0.1:8080/", asking.String())
		printed <- out
	}()
	time.Sleep(turn)
	var frozen, thawed spans
	for end := time.Now().Add(asking - 4*turn); time.Now().Before(end); {
		b.must(cgroup.Freeze(ctx, group))
		unix.Sync() // what it has left
		frozen.pass(b)
		b.must(cgroup.Thaw(group))
		thawed.pass(b)
	}
	for request := range slices.Chunk(strings.Fields(<-printed), 2) {
		var began int64
		var took time.Duration
		_, err := fmt.Sscan(strings.Join(request, " "), &began, &took)
		b.must(err)
		if at := time.Unix(0, began); frozen.have(at) {
			alone = append(alone, took)
		} else if thawed.have(at) {
			beside = append(beside, took)
		}
	}
	return alone, beside
}

// spans are times in which the host of a virtual machine left its cores to it. In others
// the slowest answers tell of the host, not of the neighbour.
type spans [][2]time.Time

// pass lets a turn go by.
func (s *spans) pass(b *bench) {
	time.Sleep(turn / 3) // until it is at rest, or in full swing
	from, before := time.Now(), stolen(b)
	time.Sleep(turn)
	if to := time.Now(); stolen(b)-before <= 1 {
		*s = append(*s, [2]time.Time{from, to})
	}
}

func (s spans) have(at time.Time) bool {
	return slices.ContainsFunc(s, func(span [2]time.Time) bool { return at.After(span[0]) && at.Before(span[1]) })
}

// stolen is what the host has taken so far, in hundredths of a second.
func stolen(b *bench) int {
	stat, err := os.ReadFile("/proc/stat")
	b.must(err)
	n, err := strconv.Atoi(strings.Fields(string(stat))[8])
	b.must(err)
	return n
}

// ofEach is a percentile of each stretch.
func ofEach(took []time.Duration, p int) (all []time.Duration) {
	for stretch := range slices.Chunk(took, len(took)/stretches+1) {
		all = append(all, percentile(stretch, p))
	}
	return all
}
