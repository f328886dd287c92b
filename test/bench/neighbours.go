package main

import (
	"fmt"
	"strings"
	"time"

	"golang.org/x/sys/unix"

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
		alone, beside := map[int][]time.Duration{}, map[int][]time.Duration{} // of each round, by percentile
		measure := func(into map[int][]time.Duration) {
			took := latencies(b, h)
			into[50], into[99] = append(into[50], percentile(took, 50)), append(into[99], percentile(took, 99))
		}
		for range 3 {
			unix.Sync() // what the last one has left
			measure(alone)
			run(n.name, n.script, "requests: {cpu: 10m}, limits: {memory: 200Mi}")
			time.Sleep(2 * time.Second) // until it is in full swing
			measure(beside)
			h.Troupe("delete", "pod", n.name)
		}
		for _, p := range []int{50, 99} {
			r := float64(percentile(beside[p], 50)) / float64(percentile(alone[p], 50))
			b.add(figure{
				what: fmt.Sprintf("an answer beside a pod that %s, p%d", n.name, p), ours: noisy(beside[p]),
				beside: "alone " + noisy(alone[p]), ratio: fmt.Sprintf("%.2f", r), limit: "≤ 1.10 × alone", missed: r > 1.1,
			})
		}
	}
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
