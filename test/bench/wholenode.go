package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	deploymentutil "k8s.io/kubernetes/pkg/controller/deployment/util"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/kubenode"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	fewPods       = 10
	manyPods      = 100
	memorySamples = 12 // per idleSpan
	// settleTime is for the work that follows a change of pods, such as Events and cleanup.
	settleTime = 5 * time.Second
)

// node is one side of wholeNode: a single-node cluster of Troupe or of Kubernetes.
type node struct {
	*podBench
	name   string
	config *rest.Config
	// programs returns everything that runs on the node except the pods' own containers.
	programs func(pods int) []program
	profile  func(name, query string) (wait func())
}

// nodePair is both sides. They share the idle periods, and do all other work in turn.
type nodePair struct {
	*bench
	ours, theirs *node
}

// wholeNode gives the same work to a Troupe node and a Kubernetes node, and counts all processes of each.
func wholeNode(b *bench) {
	p := nodePair{bench: b, theirs: startKubernetesNode(b), ours: startTroupeNode(b)}
	p.each((*node).createApp)
	p.compare("whole node: pod created → Ready", 9, 0.08, (*node).timePodStart)
	p.compareIdle(fewPods, 0.15, 0.2)
	p.compare(fmt.Sprintf("  scaling from %d to %d pods", fewPods, manyPods), 1, 0, func(n *node) time.Duration { return n.scaleApp(manyPods) })
	p.compareIdle(manyPods, 0.08, 0.3)
	p.compare(fmt.Sprintf("  rolling update of %d pods", manyPods), 1, 0.25, func(n *node) time.Duration {
		return n.patchApp(`{"spec": {"template": {"metadata": {"labels": {"version": "2"}}}}}`)
	})
	p.each(func(n *node) { n.scaleApp(1) })
	p.compareAPI()
}

func startTroupeNode(b *bench) *node {
	h := lab.Start(b, lab.Options{Switch: lab.NewSwitch(b), Settings: fmt.Sprintf("maxPods: %d", kubenode.MaxPods)})
	h.LoadImages("troupe-test")
	config, err := clientcmd.RESTConfigFromKubeConfig([]byte(h.Troupe("kubeconfig")))
	must.Succeed(b, err)
	config.Dial, config.QPS = h.Dial, -1
	n := newNode(b, "Troupe", config)
	n.programs = func(pods int) []program {
		return append(findPrograms(b, h, 1, "trouped", "troupe-keeper", "containerd"), findPrograms(b, h, pods, shimProgram)...)
	}
	n.profile = func(name, query string) func() { return b.profile(h, "whole-node-"+name, query) }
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

// each calls f for both nodes. Kubernetes goes first, so it has more time to settle before an idle period.
func (p nodePair) each(f func(*node)) {
	f(p.theirs)
	f(p.ours)
}

// compare adds the medians of alternating measurements.
func (p nodePair) compare(what string, rounds int, limit float64, measure func(*node) time.Duration) {
	samples := map[*node][]time.Duration{}
	for range rounds {
		p.each(func(n *node) { samples[n] = append(samples[n], measure(n)) })
	}
	p.Logf("%s: Troupe %v, Kubernetes %v", what, samples[p.ours], samples[p.theirs])
	if rounds == 1 { // there is no spread to print
		p.besideKubernetes(what, "%.2f s", samples[p.ours][0].Seconds(), samples[p.theirs][0].Seconds(), limit)
		return
	}
	p.ratio(what, samples[p.ours], "Kubernetes", samples[p.theirs], limit)
}

// compareIdle adds the nodes' mean CPU and memory usage over one idleSpan.
func (p nodePair) compareIdle(pods int, cpuLimit, memoryLimit float64) {
	type usage struct {
		pids             []int
		cpu              func() time.Duration
		anonymous, total float64 // in MiB
	}
	used := map[*node]*usage{}
	p.each(func(n *node) { used[n] = &usage{pids: n.settle(pods)} })
	from := time.Now()
	for _, u := range used {
		u.cpu = cpuMeter(p.bench, u.pids)
	}
	for range memorySamples {
		time.Sleep(idleSpan / memorySamples)
		for _, u := range used {
			f := footprintOf(p.bench, u.pids)
			u.anonymous += float64(f.anonymous) / (1 << 20) / memorySamples
			u.total += float64(f.total) / (1 << 20) / memorySamples
		}
	}
	ours, theirs := used[p.ours], used[p.theirs]
	percent := func(u *usage) float64 { return 100 * u.cpu().Seconds() / time.Since(from).Seconds() }
	prefix := fmt.Sprintf("  %d idle pods: ", pods)
	p.besideKubernetes(prefix+"CPU, of a core", "%.2f %%", percent(ours), percent(theirs), cpuLimit)
	p.besideKubernetes(prefix+"anonymous memory", "%.0f MiB", ours.anonymous, theirs.anonymous, memoryLimit)
	p.besideKubernetes(prefix+"proportional set size", "%.0f MiB", ours.total, theirs.total, 0)
	p.each(func(n *node) {
		for _, program := range n.programs(pods) {
			p.Logf("%s%s, %s: %s", prefix, n.name, program.name, footprintOf(p.bench, program.pids))
		}
		n.profile(fmt.Sprint(pods, "-pods"), "heap")()
	})
}

// settle waits until only that many pods remain and the node has cleaned up. It returns the PIDs of n.programs.
func (n *node) settle(pods int) []int {
	n.awaitPodCount(pods)
	time.Sleep(settleTime)
	return pidsOf(n.programs(pods))
}

// awaitPodCount waits for terminating pods to go.
func (n *node) awaitPodCount(want int) {
	lab.Eventually(n.b, 5*waitTimeout, fmt.Sprintf("%s has %d pods", n.name, want), func() error {
		pods, err := n.api.List(context.Background(), metav1.ListOptions{})
		if err == nil && len(pods.Items) != want {
			err = fmt.Errorf("it has %d", len(pods.Items))
		}
		return err
	})
}

// confinedSpec returns an idle pod with the seccomp filter that only Troupe would apply by default.
func confinedSpec() corev1.PodSpec {
	s := spec()
	s.SecurityContext = &corev1.PodSecurityContext{SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault}}
	return s
}

// timePodStart starts one more pod beside the app, and removes it.
func (n *node) timePodStart() time.Duration {
	// kubelet polls its containers each second, so the previous removal must not determine the phase.
	time.Sleep(rand.N(time.Second))
	pod, took := n.createWith(confinedSpec())
	must.Succeed(n.b, n.api.Delete(context.Background(), pod.Name, metav1.DeleteOptions{}))
	n.awaitPodCount(fewPods)
	return took
}

// createApp starts the Deployment "app" with fewPods pods and a Service.
func (n *node) createApp() {
	ctx := context.Background()
	app, err := n.client.AppsV1().Deployments("default").Create(ctx, deployment("app", 0, confinedSpec()), metav1.CreateOptions{})
	must.Succeed(n.b, err)
	_, err = n.client.CoreV1().Services("default").Create(ctx, &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: app.Name},
		Spec:       corev1.ServiceSpec{Selector: app.Spec.Selector.MatchLabels, Ports: []corev1.ServicePort{{Port: 80}}},
	}, metav1.CreateOptions{})
	must.Succeed(n.b, err)
	n.scaleApp(fewPods)
}

func (n *node) scaleApp(pods int) time.Duration {
	return n.patchApp(fmt.Sprintf(`{"spec": {"replicas": %d}}`, pods))
}

// patchApp changes the Deployment, and returns the time until its rollout is complete, as "kubectl rollout status"
// defines that. It then waits for the old pods to go, so that they do not slow the other node.
func (n *node) patchApp(patch string) time.Duration {
	ctx, cancel := context.WithTimeout(context.Background(), 5*waitTimeout)
	defer cancel()
	deployments := n.client.AppsV1().Deployments("default")
	from := time.Now()
	app, err := deployments.Patch(ctx, "app", types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	must.Succeed(n.b, err)
	w, err := deployments.Watch(ctx, metav1.SingleObject(app.ObjectMeta))
	must.Succeed(n.b, err)
	defer w.Stop()
	for e := range w.ResultChan() {
		if d, ok := e.Object.(*appsv1.Deployment); ok && deploymentutil.DeploymentComplete(d, &d.Status) {
			took := time.Since(from)
			n.awaitPodCount(int(*d.Spec.Replicas))
			return took
		}
	}
	n.b.Fatalf("%s: the watch ended after %s, before the rollout of %s was complete", n.name, round(time.Since(from)), patch)
	return 0
}
