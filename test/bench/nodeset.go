package main

import (
	"context"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/kubenode"
)

const (
	memorySamples = 12 // per idle period
	// settleTime is for the work that follows a change of pods, such as Events and cleanup.
	settleTime = 5 * time.Second
)

// node is a single-node cluster of Troupe or of Kubernetes.
type node struct {
	*podBench
	name   string
	config *rest.Config
	// programs returns everything that runs on the node except the pods' own containers.
	programs func(pods int) []program
	profile  func(name, query string) (wait func())
}

// nodeSet is this tree, the previous release and Kubernetes. They share the idle periods, and do measured work in turn.
type nodeSet struct {
	*bench
	ours, previous, theirs *node
}

// startNodes starts the three nodes. The names of their profiles start with prefix.
func startNodes(b *bench, prefix string) nodeSet {
	return nodeSet{
		bench:    b,
		theirs:   startKubernetesNode(b),
		previous: startTroupeNode(b, "the previous release", "bin/previous", prefix+"previous-"),
		ours:     startTroupeNode(b, "Troupe", "bin", prefix),
	}
}

func startTroupeNode(b *bench, name, programs, profilePrefix string, env ...string) *node {
	network := lab.NewSwitch(b)
	h := lab.Start(b, lab.Options{
		Switch: network, Programs: b.repositoryPath(programs), Env: env, Settings: fmt.Sprintf("maxPods: %d", kubenode.MaxPods),
		// This gives the node its own mount namespace, so that the other node's mounts do not slow it.
		Resolvers: []string{network.Addr().String()},
	})
	h.LoadImages("troupe-test")
	config, err := clientcmd.RESTConfigFromKubeConfig([]byte(h.Troupe("kubeconfig")))
	must.Succeed(b, err)
	config.Dial, config.QPS = h.Dial, -1
	n := newNode(b, name, config)
	n.programs = func(pods int) []program {
		return append(findPrograms(b, h, 1, "trouped", "troupe-keeper", "containerd"), findPrograms(b, h, pods, shimProgram)...)
	}
	n.profile = func(name, query string) func() { return b.profile(h, profilePrefix+name, query) }
	return n
}

func startKubernetesNode(b *bench) *node {
	k := kubenode.Start(b)
	k.LoadImages("troupe-test")
	n := newNode(b, "Kubernetes", k.Config())
	n.programs = func(pods int) []program {
		pauses := program{"pause containers", pidsOf(findPrograms(b, k.Host, pods, "sleep"))}
		// This omits the shims without a pod, which containerd can leak under load.
		shims := program{name: "shims"}
		for _, pid := range pauses.pids {
			shims.pids = append(shims.pids, int(statusField(b, pid, "PPid")))
		}
		return append(findPrograms(b, k, 1, kubenode.Daemons()...), shims, pauses)
	}
	n.profile = func(_, _ string) func() { return func() {} }
	return n
}

func newNode(b *bench, name string, config *rest.Config) *node {
	client, err := kubernetes.NewForConfig(config)
	must.Succeed(b, err)
	return &node{podBench: &podBench{b: b, client: client, api: client.CoreV1().Pods("default")}, name: name, config: config}
}

// each calls f for every node. This tree goes last, so it has the least time to settle before an idle period.
func (s nodeSet) each(f func(*node)) {
	f(s.theirs)
	f(s.previous)
	f(s.ours)
}

// previousRow labels the previous release's figure, which follows that of this tree.
const previousRow = "    previous release"

// report adds a value of both Troupe nodes, each beside that of Kubernetes.
func (s nodeSet) report(what, format string, limit float64, value func(*node) float64) {
	theirs := value(s.theirs)
	s.besideKubernetes(what, format, value(s.ours), theirs, limit)
	s.besideKubernetes(previousRow, format, value(s.previous), theirs, 0)
}

// compare adds the medians of alternating measurements.
func (s nodeSet) compare(what string, rounds int, limit float64, measure func(*node) time.Duration) {
	samples := map[*node][]time.Duration{}
	for range s.scaled(rounds) {
		s.each(func(n *node) { samples[n] = append(samples[n], measure(n)) })
	}
	s.Logf("%s: Troupe %v, previous release %v, Kubernetes %v", what, samples[s.ours], samples[s.previous], samples[s.theirs])
	if rounds == 1 { // there is no spread to print
		s.report(what, "%.2f s", limit, func(n *node) float64 { return samples[n][0].Seconds() })
		return
	}
	s.ratio(what, samples[s.ours], "Kubernetes", samples[s.theirs], limit)
	s.ratio(previousRow, samples[s.previous], "Kubernetes", samples[s.theirs], 0)
}

// idlePeriod describes a time in which all nodes rest.
type idlePeriod struct {
	what, profile string
	pods          int
	// memoryOnly halves the period. CPU usage needs a whole idleSpan, or it could miss the garbage collection.
	memoryOnly            bool
	cpuLimit, memoryLimit float64
}

// compareIdle adds the nodes' mean CPU and memory usage over the period, and returns their anonymous memory in MiB.
func (s nodeSet) compareIdle(p idlePeriod) map[*node]float64 {
	type usage struct {
		programs               []program
		cpu                    func() time.Duration
		anonymous, total, last float64 // in MiB
	}
	span := time.Duration(s.scaled(int(idleSpan)))
	if p.memoryOnly {
		span /= 2
	}
	used := map[*node]*usage{}
	s.each(func(n *node) {
		n.awaitPodCount(p.pods)
		used[n] = &usage{programs: n.programs(p.pods)}
	})
	time.Sleep(settleTime)
	from := time.Now()
	for _, u := range used {
		u.cpu = cpuMeter(s.bench, pidsOf(u.programs))
	}
	tick := time.Tick(span / memorySamples)
	for range memorySamples {
		<-tick
		for _, u := range used {
			f := footprintOf(s.bench, pidsOf(u.programs))
			u.last = float64(f.anonymous) / (1 << 20)
			u.anonymous += u.last / memorySamples
			u.total += float64(f.total) / (1 << 20) / memorySamples
		}
	}
	prefix := "  " + p.what + ": "
	if !p.memoryOnly {
		s.report(prefix+"CPU, of a core", "%.2f %%", p.cpuLimit, func(n *node) float64 {
			return 100 * used[n].cpu().Seconds() / time.Since(from).Seconds()
		})
	}
	s.report(prefix+"anonymous memory", "%.0f MiB", p.memoryLimit, func(n *node) float64 { return used[n].anonymous })
	s.report(prefix+"the same after "+span.String(), "%.0f MiB", 0, func(n *node) float64 { return used[n].last })
	s.report(prefix+"proportional set size", "%.0f MiB", 0, func(n *node) float64 { return used[n].total })
	anonymous := map[*node]float64{}
	s.each(func(n *node) {
		anonymous[n] = used[n].anonymous
		for _, program := range used[n].programs {
			s.Logf("%s%s, %s: %s", prefix, n.name, program.name, footprintOf(s.bench, program.pids))
		}
		n.profile(p.profile, "heap")()
	})
	return anonymous
}

// awaitPodCount waits for terminating pods to go.
func (n *node) awaitPodCount(want int) {
	lab.Eventually(n.b, 5*waitTimeout, fmt.Sprintf("%s has %d pods", n.name, want), func() error {
		pods, err := n.client.CoreV1().Pods("").List(context.Background(), metav1.ListOptions{})
		if err == nil && len(pods.Items) != want {
			err = fmt.Errorf("it has %d", len(pods.Items))
		}
		return err
	})
}
