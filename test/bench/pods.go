package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/contrib/seccomp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	typed "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/test/lab"
)

// Sample counts, and the timeout of all waits.
const (
	sequential  = 40
	tailSamples = 200 // with 100 or fewer, p99 would be the maximum
	restarts    = 21
	batchSize   = 3
	waitTimeout = 2 * time.Minute
)

// The limits of a pod's start, as multiples of bare containerd.
const (
	podStartLimit          = 1.1
	dualStackPodStartLimit = 1.15
)

// pods measures pod starts, restarts and replacements against bare containerd.
func pods(b *bench) {
	p, r, _ := startPodBench(b)
	var ours, beside, filtered []time.Duration
	for range tailSamples { // alternate, to even out background load
		ours, beside = append(ours, p.timeStarts(1)...), append(beside, r.timeStarts(1)...)
		filtered = append(filtered, r.timeStarts(1, seccomp.WithDefaultProfile())...)
	}
	b.ratio("one pod, created → Ready", ours, "raw", beside, podStartLimit)
	b.addWithoutLimit("the same beside a container with a seccomp filter, as pods have", percentile(ours, 50), percentile(filtered, 50))
	b.addWithoutLimit("one pod, created → Ready, p99", percentile(ours, 99), percentile(beside, 99))
	b.addWithoutLimit(fmt.Sprint("one pod, created → Ready, slowest of ", tailSamples), slices.Max(ours), slices.Max(beside))
	b.Logf("pod starts, in order: %v\nbare containers: %v", ours, beside)
	inTurn := func(what string, ours, raw func(int) []time.Duration, limit float64) {
		var took, beside []time.Duration
		for range restarts / batchSize {
			took, beside = append(took, ours(batchSize)...), append(beside, raw(batchSize)...)
		}
		b.ratio(what, took, "raw", beside, limit)
	}
	inTurn("container killed → running", p.timeRestarts, r.timeRestarts, 0.8)
	inTurn("pod deleted → replacement Ready", p.timeReplacements, func(n int) []time.Duration { return r.timeStarts(n) }, 1.5)
	var all, together []time.Duration
	for range 3 {
		profiled := b.profile(p.h, "pods", "profile?seconds=3")
		all, together = append(all, p.timeBatch(100)), append(together, r.timeBatch(100, 100))
		profiled()
	}
	if serial := r.timeBatch(100, 1); serial < percentile(together, 50) {
		together = []time.Duration{serial, r.timeBatch(100, 1), r.timeBatch(100, 1)}
	}
	b.ratio("100 pods at once", all, "raw", together, podStartLimit)
}

// dualStackPods measures the start of a pod with both IP families.
func dualStackPods(b *bench) {
	p, r, first := startPodBench(b, "--pod-cidr", "10.244.0.0/16,fd77:1::/56", "--service-cidr", "10.96.0.0/16,fd77:2::/112")
	if len(first.Status.PodIPs) != 2 {
		b.Fatalf("the pod has the addresses %v, want one of each family", first.Status.PodIPs)
	}
	var ours, beside []time.Duration
	for range sequential {
		ours, beside = append(ours, p.timeStarts(1)...), append(beside, r.timeStarts(1)...)
	}
	b.ratio("one dual-stack pod, created → Ready", ours, "raw", beside, dualStackPodStartLimit)
}

// startPodBench starts a node and bare containerd, and warms each up with a first pod or container.
func startPodBench(b *bench, flags ...string) (_ *podBench, _ *raw, first *corev1.Pod) {
	c := lab.StartContainerd(b)
	r := newRaw(b, c)
	b.Cleanup(r.close)
	h := lab.Start(b, lab.Options{Containerd: c, Flags: flags})
	h.LoadImages("troupe-test")
	p := newPodBench(b, h)
	first, _ = p.create()
	r.timeStarts(1)
	p.clear()
	return p, r, first
}

// pause lets the previous operation's cleanup finish before a measurement.
func pause() { time.Sleep(200 * time.Millisecond) }

// podBench watches the pods of a host.
type podBench struct {
	b      *bench
	h      *lab.Host
	client kubernetes.Interface
	api    typed.PodInterface
	n      int
}

func newPodBench(b *bench, h *lab.Host) *podBench {
	client, err := kubernetes.NewForConfig(h.Config())
	must.Succeed(b, err)
	return &podBench{b: b, h: h, client: client, api: client.CoreV1().Pods("default")}
}

func spec() corev1.PodSpec {
	return corev1.PodSpec{
		TerminationGracePeriodSeconds: ptr.To[int64](1),
		Containers: []corev1.Container{{
			Name: "c", Image: "troupe-test", ImagePullPolicy: corev1.PullIfNotPresent, Args: []string{"signals"},
		}},
	}
}

func ready(p *corev1.Pod) bool {
	return p.DeletionTimestamp == nil && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// startWatch watches pods from now on. until blocks until f returns true for an event, and returns that time. f's
// second argument reports a deletion.
func (p *podBench) startWatch() (until func(what string, f func(*corev1.Pod, bool) bool) time.Time, stop func()) {
	l, err := p.api.List(context.Background(), metav1.ListOptions{})
	must.Succeed(p.b, err)
	w, err := p.api.Watch(context.Background(), metav1.ListOptions{ResourceVersion: l.ResourceVersion})
	must.Succeed(p.b, err)
	return func(what string, f func(*corev1.Pod, bool) bool) time.Time {
		late := time.After(waitTimeout)
		for {
			select {
			case e, ok := <-w.ResultChan():
				if !ok {
					p.b.Fatalf("%s: the watch ended", what)
				}
				if o, ok := e.Object.(*corev1.Pod); ok && f(o, e.Type == watch.Deleted) {
					return time.Now()
				}
			case <-late:
				p.b.Fatalf("%s: not within %s", what, waitTimeout)
			}
		}
	}, w.Stop
}

// create creates a pod, waits until it is Ready, and returns it with the time taken.
func (p *podBench) create() (*corev1.Pod, time.Duration) { return p.createWith(spec()) }

func (p *podBench) createWith(s corev1.PodSpec) (*corev1.Pod, time.Duration) {
	until, stop := p.startWatch()
	defer stop()
	p.n++
	name := "p" + strconv.Itoa(p.n)
	pause()
	from := time.Now()
	_, err := p.api.Create(context.Background(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: s}, metav1.CreateOptions{})
	must.Succeed(p.b, err)
	var made *corev1.Pod
	at := until(name+" is Ready", func(o *corev1.Pod, _ bool) bool {
		made = o
		return o.Name == name && ready(o)
	})
	return made, at.Sub(from)
}

// clear removes all pods.
func (p *podBench) clear() {
	must.Succeed(p.b, p.api.DeleteCollection(context.Background(), metav1.DeleteOptions{GracePeriodSeconds: ptr.To[int64](0)}, metav1.ListOptions{}))
	lab.Eventually(p.b, waitTimeout, "no container is left", func() error {
		if out := p.h.Ctr("containers", "ls", "-q"); strings.TrimSpace(out) != "" {
			return fmt.Errorf("%d are", len(strings.Fields(out)))
		}
		return nil
	})
}

func (p *podBench) timeStarts(n int) []time.Duration {
	var took []time.Duration
	for range n {
		_, d := p.create()
		took = append(took, d)
		p.clear()
	}
	return took
}

// controller creates a ReplicationController with n replicas, and returns the time until all are Ready.
func (p *podBench) controller(n int) time.Duration {
	until, stop := p.startWatch()
	defer stop()
	from := time.Now()
	_, err := p.client.CoreV1().ReplicationControllers("default").Create(context.Background(), &corev1.ReplicationController{
		ObjectMeta: metav1.ObjectMeta{Name: "many"},
		Spec: corev1.ReplicationControllerSpec{
			Replicas: ptr.To(int32(n)), Selector: map[string]string{"app": "many"},
			Template: &corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "many"}}, Spec: spec()},
		},
	}, metav1.CreateOptions{})
	must.Succeed(p.b, err)
	there := map[string]bool{}
	return until(fmt.Sprintf("%d pods are Ready", n), func(o *corev1.Pod, gone bool) bool {
		if ready(o) && !gone {
			there[o.Name] = true
		}
		return len(there) == n
	}).Sub(from)
}

func (p *podBench) removeController() {
	orphan := metav1.DeletePropagationOrphan
	must.Succeed(p.b, p.client.CoreV1().ReplicationControllers("default").Delete(context.Background(), "many", metav1.DeleteOptions{PropagationPolicy: &orphan}))
	lab.Eventually(p.b, waitTimeout, "the controller is gone", func() error {
		l, err := p.client.CoreV1().ReplicationControllers("default").List(context.Background(), metav1.ListOptions{})
		if err == nil && len(l.Items) > 0 {
			err = fmt.Errorf("it is there")
		}
		return err
	})
	p.clear()
}

func (p *podBench) timeBatch(n int) time.Duration {
	took := p.controller(n)
	p.removeController()
	return took
}

// timeRestarts kills the containers of n pods. It kills each only once, because a second restart would back off.
func (p *podBench) timeRestarts(n int) []time.Duration {
	var took []time.Duration
	for range n {
		made, _ := p.create()
		pid := p.pid(made)
		until, stop := p.startWatch()
		pause()
		from := time.Now()
		must.Succeed(p.b, syscall.Kill(pid, syscall.SIGKILL))
		at := until("the container runs again", func(o *corev1.Pod, _ bool) bool {
			return o.Name == made.Name && ready(o) && o.Status.ContainerStatuses[0].RestartCount == 1
		})
		stop()
		took = append(took, at.Sub(from))
		p.clear()
	}
	return took
}

// pid returns the process ID of a pod's first container.
func (p *podBench) pid(o *corev1.Pod) int {
	id := pod.RuntimeID(o.UID, o.Status.ContainerStatuses[0].Name, o.Status.ContainerStatuses[0].ContainerID)
	for line := range strings.Lines(p.h.Ctr("tasks", "ls")) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == id {
			pid, err := strconv.Atoi(f[1])
			must.Succeed(p.b, err)
			return pid
		}
	}
	p.b.Fatalf("container %s does not run", id)
	return 0
}

// timeReplacements deletes a controller's only pod n times.
func (p *podBench) timeReplacements(n int) []time.Duration {
	p.controller(1)
	var took []time.Duration
	for range n {
		l, err := p.api.List(context.Background(), metav1.ListOptions{LabelSelector: "app=many"})
		must.Succeed(p.b, err)
		old := l.Items[slices.IndexFunc(l.Items, func(o corev1.Pod) bool { return ready(&o) })]
		until, stop := p.startWatch()
		pause()
		from := time.Now()
		must.Succeed(p.b, p.api.Delete(context.Background(), old.Name, metav1.DeleteOptions{}))
		gone, fresh := false, time.Time{}
		until("the replacement is Ready and the old pod gone", func(o *corev1.Pod, deleted bool) bool {
			if o.Name == old.Name {
				gone = gone || deleted
			} else if ready(o) && fresh.IsZero() {
				fresh = time.Now()
			}
			return gone && !fresh.IsZero()
		})
		stop()
		took = append(took, fresh.Sub(from))
	}
	p.removeController()
	return took
}

// startToReady measures the time from starting a new node until its first pod is Ready. The image is already in
// containerd.
func startToReady(b *bench) {
	c := lab.StartContainerd(b)
	var took []time.Duration
	for range 5 {
		h := lab.NewHost(b, lab.Options{Containerd: c})
		out, err := exec.Command("ctr", "--address", c.Address, "--namespace", h.ID, "images", "import", lab.Image(b, "troupe-test")).CombinedOutput()
		if err != nil {
			b.Fatalf("import: %v: %s", err, out)
		}
		from := time.Now()
		up := make(chan struct{})
		go func() {
			defer close(up)
			lab.Outside(os.Stderr, func(t lab.TB) { h.For(t).Up() })
		}()
		client, err := kubernetes.NewForConfig(h.Config())
		must.Succeed(b, err)
		api := client.CoreV1().Pods("default")
		for late := time.Now().Add(waitTimeout); ; time.Sleep(2 * time.Millisecond) {
			_, err := api.Create(context.Background(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "first"}, Spec: spec()}, metav1.CreateOptions{})
			if err == nil {
				break
			}
			if time.Now().After(late) {
				b.Fatalf("no pod is taken: %v", err)
			}
		}
		lab.Promptly(b, waitTimeout, "the first pod is Ready", func() error {
			o, err := api.Get(context.Background(), "first", metav1.GetOptions{})
			if err == nil && !ready(o) {
				err = fmt.Errorf("phase %s", o.Status.Phase)
			}
			return err
		})
		took = append(took, time.Since(from))
		<-up
	}
	d := percentile(took, 50)
	b.add(figure{what: "process start → first pod Ready, p50 of 5", ours: formatMedian(took), limit: "≤ 0.6s", missed: d > 600*time.Millisecond})
}
