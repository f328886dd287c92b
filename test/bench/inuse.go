package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/lab"
)

const (
	podsInUse      = 10
	requestsInUse  = 2000
	anonymousLimit = 0.25 // × Kubernetes' control plane

	// idleSpan is the time over which idle CPU usage is measured. An idle Go program collects
	// garbage once in that time.
	idleSpan = 2 * time.Minute

	shimProgram = "containerd-shim-troupe-v2"
)

// program is the running processes of one executable.
type program struct {
	name string
	pids []int
}

// findPrograms fails unless each of the programs has count processes on the host.
func findPrograms(b *bench, h *lab.Host, count int, names ...string) (found []program) {
	for _, name := range names {
		pids := h.Processes(name)
		if len(pids) != count {
			b.Fatalf("found %d processes of %s, expected %d", len(pids), name, count)
		}
		found = append(found, program{name, pids})
	}
	return found
}

func pidsOf(programs []program) (pids []int) {
	for _, p := range programs {
		pids = append(pids, p.pids...)
	}
	return pids
}

// mebibytes is the sum of a field of /proc/PID/status over the processes.
func mebibytes(b *bench, pids []int, field string) (sum float64) {
	for _, pid := range pids {
		sum += float64(residentOf(b, pid, field)) / (1 << 20)
	}
	return sum
}

// startNodeInUse returns a single-node cluster whose pods have just served requests through an Ingress.
func startNodeInUse(base *bench) *lab.Host {
	b := newIngressBench(base, "troupe-test")
	pod := serving()
	pod.Containers[0].ReadinessProbe.PeriodSeconds = 10 // the default
	_, err := b.client.AppsV1().Deployments("default").Create(context.Background(), deployment("site", podsInUse, pod), metav1.CreateOptions{})
	b.must(err)
	b.host.Troupe("expose", "deployment", "site", "--port=80", "--target-port=8080")
	b.must(b.addRoute("site", siteHost(0), true))
	b.host.Troupe("rollout", "status", "deployment", "site", "--timeout=5m")
	client := &http.Client{Transport: &http.Transport{DialContext: b.host.Dial}, Timeout: waitTimeout}
	defer client.CloseIdleConnections()
	for range requestsInUse {
		b.awaitRoute(client, siteHost(0))
	}
	return b.host
}

// nodeInUse measures a node in use beside Kubernetes' control plane without any node. That side
// has no container runtime, so containerd and the shims are outside the budget, in rows of their own.
func nodeInUse(b *bench) {
	controlPlane := startControlPlane(b)
	h := startNodeInUse(b)
	troupe := findPrograms(b, h, 1, "trouped", "troupe-keeper", "troupe-ingress")
	shims, containerd := findPrograms(b, h, podsInUse, shimProgram), findPrograms(b, h, 1, "containerd")
	ours, theirs := pidsOf(troupe), pidsOf(controlPlane)
	withShims := slices.Concat(ours, pidsOf(shims))
	wholeNode := slices.Concat(withShims, pidsOf(containerd))

	memory := func(when string) {
		compare := func(what string, pids []int, field string, limit float64) {
			b.besideKubernetes(what, "%.0f MiB", mebibytes(b, pids, field), mebibytes(b, theirs, field), limit)
		}
		compare("agent, keeper and proxy "+when+": resident", ours, "VmRSS", 0)
		compare("  anonymous", ours, "RssAnon", anonymousLimit)
		compare("  anonymous, with the shims", withShims, "RssAnon", 0)
		compare("  anonymous, with the shims and containerd", wholeNode, "RssAnon", 0)
		for _, p := range slices.Concat(troupe, shims, containerd, controlPlane) {
			b.Logf("%s: %s has %.1f MiB of anonymous memory", when, p.name, mebibytes(b, p.pids, "RssAnon"))
		}
	}
	memory("after the last request")
	ourCPU, nodeCPU, theirCPU := cpuMeter(b, ours), cpuMeter(b, wholeNode), cpuMeter(b, theirs)
	time.Sleep(idleSpan)
	percent := func(used time.Duration) float64 { return 100 * used.Seconds() / idleSpan.Seconds() }
	b.besideKubernetes("agent, keeper and proxy, idle: of a core", "%.2f %%", percent(ourCPU()), percent(theirCPU()), 0)
	b.besideKubernetes("  with the shims and containerd", "%.2f %%", percent(nodeCPU()), percent(theirCPU()), 0)
	memory(fmt.Sprint("after ", idleSpan, " idle"))
	b.profile(h, "node-in-use", "heap")()
}
