package main

import (
	"context"
	"fmt"
	"slices"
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

// The slowest answers of a single round tell of the moment, not of the neighbour.
const stretches, turns = 5, 4

// nuisances go on until their pod is deleted.
var nuisances = []struct{ name, script string }{
	{"allocates", "while :; do troupe-test memory 1Gi; done"},
	{"forks", "while :; do sh -c 'while :; do sleep 1 & done' 2>/dev/null; done"},
	{"logs", "exec troupe-test count --rate 0 --width 200"},
	{"writes", "while :; do dd if=/dev/zero of=/file bs=1M count=200 conv=fsync 2>/dev/null; done"},
}

// neighbours measures how fast a server answers beside a pod that asks for little,
// has no limit of CPU, and takes what it gets.
func neighbours(b *bench) {
	h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b)})
	h.LoadImages("troupe-test")
	run := func(name, script, resources string) {
		h.TroupeIn(fmt.Sprintf(neighbour, name, script, resources), "apply", "-f", "-")
		h.Troupe("wait", "pod", name, "--for=condition=Ready", "--timeout=2m")
	}
	run("server", "exec troupe-test serve", "limits: {cpu: 1, memory: 100Mi}")
	for _, n := range nuisances {
		run(n.name, n.script, "requests: {cpu: 10m}, limits: {memory: 200Mi}")
		time.Sleep(2 * time.Second) // until it is in full swing
		group := cgroup.Path(h.Cgroup, "burstable", strings.TrimSpace(h.Troupe("get", "pod", n.name, "-o", "jsonpath={.metadata.uid}")))
		alone, beside := inTurns(b, h, group)
		for _, p := range []int{50, 90, 99} {
			b.ratio(fmt.Sprintf("an answer beside a pod that %s, p%d", n.name, p), ofEach(beside, p), "alone", ofEach(alone, p), 1.1)
		}
		h.Troupe("delete", "pod", n.name)
	}
}

// inTurns measures with a group frozen and thawed, in short rounds: a machine's own speed
// changes by more than a tenth within seconds.
func inTurns(b *bench, h *lab.Host, group string) (alone, beside [][]time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*patience)
	defer cancel()
	defer func() { b.must(cgroup.Thaw(group)) }()
	for range stretches * turns {
		b.must(cgroup.Freeze(ctx, group))
		unix.Sync() // what it has left
		alone = append(alone, latencies(b, h))
		b.must(cgroup.Thaw(group))
		time.Sleep(600 * time.Millisecond) // until it is in full swing again
		beside = append(beside, latencies(b, h))
	}
	return alone, beside
}

// ofEach is a percentile of each stretch.
func ofEach(took [][]time.Duration, p int) (all []time.Duration) {
	for stretch := range slices.Chunk(took, turns) {
		all = append(all, percentile(slices.Concat(stretch...), p))
	}
	return all
}

// latencies are measured within the server's pod: a client outside would have no share of its own.
func latencies(b *bench, h *lab.Host) (took []time.Duration) {
	for text := range strings.FieldsSeq(h.Troupe("exec", "server", "--", "troupe-test", "latency", "http://127.0.0.1:8080/")) {
		d, err := time.ParseDuration(text)
		b.must(err)
		took = append(took, d)
	}
	return took
}
