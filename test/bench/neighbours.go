package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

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
	url := "http://" + h.Troupe("get", "pod", "server", "-o", "jsonpath={.status.podIP}") + ":8080/"
	client := &http.Client{Timeout: patience, Transport: &http.Transport{DialContext: h.Dial}}
	defer client.CloseIdleConnections()
	for _, n := range nuisances {
		alone := latencies(b, client, url)
		run(n.name, n.script, "requests: {cpu: 10m}, limits: {memory: 200Mi}")
		beside := latencies(b, client, url)
		h.Troupe("delete", "pod", n.name)
		for _, p := range []int{50, 99} {
			is, was := percentile(beside, p), percentile(alone, p)
			r := float64(is) / float64(was)
			b.add(figure{
				what: fmt.Sprintf("an answer beside a pod that %s, p%d", n.name, p), ours: is.Round(time.Microsecond).String(),
				beside: "alone " + was.Round(time.Microsecond).String(), ratio: fmt.Sprintf("%.2f", r), limit: "≤ 1.10 × alone", missed: r > 1.1,
			})
		}
	}
}

// latencies are those of requests with a millisecond between them.
func latencies(b *bench, client *http.Client, url string) (took []time.Duration) {
	for range 2000 {
		time.Sleep(time.Millisecond)
		r, err := http.NewRequestWithContext(context.Background(), http.MethodGet, url, nil)
		b.must(err)
		from := time.Now()
		answer, err := client.Do(r)
		b.must(err)
		_, err = io.Copy(io.Discard, answer.Body)
		b.must(err)
		b.must(answer.Body.Close())
		took = append(took, time.Since(from))
	}
	return took
}
