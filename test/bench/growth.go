package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/test/lab"
)

const (
	steps  = 5
	flat   = 1.25             // × what the first step cost
	atRest = 21 * time.Second // until an agent has let go of what it decoded
)

// curve is what each step of growth costs.
type curve struct {
	b     *bench
	h     *lab.Host
	first map[string][]time.Duration
	heap  int64 // after the last step
	each  int64 // of a pod of the first
}

func newCurve(b *bench, h *lab.Host) *curve {
	return &curve{b: b, h: h, first: map[string][]time.Duration{}, heap: b.heap(h)}
}

func (c *curve) time(size, what string, took []time.Duration) {
	if c.first[what] == nil {
		c.first[what] = took
	}
	c.b.ratio(size+": "+what, took, "at first", c.first[what], flat)
}

func (c *curve) memory(size string, pods int64) {
	heap := c.b.heap(c.h)
	each := (heap - c.heap) / pods
	if c.heap = heap; c.each == 0 {
		c.each = each
	}
	r := float64(each) / float64(c.each)
	c.b.add(figure{
		what: size + ": heap for each new pod", ours: fmt.Sprintf("%.1f KiB", float64(each)/1024),
		beside: fmt.Sprintf("resident in all %d MiB", residentOf(c.b, c.h.PID(), "VmRSS")>>20), ratio: fmt.Sprintf("%.2f", r), limit: fmt.Sprintf("≤ %.2f ×", flat), missed: r > flat,
	})
}

// crowded fills one machine with 500 real pods.
func crowded(b *bench) {
	const step, single = 100, 10
	c := lab.StartContainerd(b)
	r := newRaw(b, c)
	b.Cleanup(r.close)
	h := lab.Start(b, lab.Options{Containerd: c, Flags: []string{"--max-pods=500", "--node-cidr-mask-size=23"}})
	h.LoadImages("troupe-test")
	p := newPodBench(b, h)
	p.one(1)
	costs := newCurve(b, h)
	for i := 1; i <= steps; i++ {
		name, size := fmt.Sprint("d", i), fmt.Sprint(i*step, " pods")
		_, err := p.client.AppsV1().Deployments("default").Create(context.Background(), deployment(name, step-single, spec()), metav1.CreateOptions{})
		b.must(err)
		h.Troupe("rollout", "status", "deployment", name, "--timeout=2m")
		time.Sleep(2 * time.Second) // the kernel has work left
		profiled := b.profile(h, "crowded", "profile?seconds=3")
		var took []time.Duration
		for range single {
			_, d := p.create()
			took = append(took, d)
		}
		profiled()
		costs.time(size, "one more, created → Ready", took)
		b.shown(size+": the same beside containerd", percentile(took, 50), percentile(r.one(single), 50))
		costs.memory(size, step)
	}
}

// large fills a real leader with 5,000 machines and 150,000 pods of deployments, each with its
// service. The machines are objects alone: they neither follow a feed nor say that they live.
func large(b *bench) {
	const nodes, applications, replicas, changes = 1000, 300, 100, 1000
	h := lab.NewHost(b, lab.Options{Containerd: lab.StartContainerd(b)})
	file := filepath.Join(h.Dir, "large.yaml")
	b.must(os.WriteFile(file, []byte("podCIDR: 10.128.0.0/10\nfailure: {silence: 10m}\n"), 0o600))
	if _, said, code := h.TryUp("--config", file); code != 0 {
		b.Fatalf("%s", said)
	}
	defer h.Kill()
	h.Troupe("cordon", h.Name)
	config := h.Config()
	config.ContentType = runtime.ContentTypeProtobuf
	c, err := kubernetes.NewForConfig(config)
	b.must(err)
	ctx, costs, agent := context.Background(), newCurve(b, h), []int{h.PID()}
	for i := 1; i <= steps; i++ {
		size := fmt.Sprintf("%d machines, %d pods", i*nodes, i*applications*replicas)
		b.must(each(nodes, func(n int) error {
			_, err := c.CoreV1().Nodes().Create(ctx, simulated(fmt.Sprintf("n%d-%d", i, n)), metav1.CreateOptions{})
			return err
		}))
		b.settle(h)
		profiled := b.profile(h, "large", "profile?seconds=8")
		var placed, changed []time.Duration
		for third := range 3 {
			before := cpu(b, agent)
			b.must(each(applications/3, func(n int) error {
				return application(ctx, c, fmt.Sprintf("d%d-%d-%d", i, third, n), replicas)
			}))
			b.settle(h)
			placed = append(placed, (cpu(b, agent)-before)/(applications/3*replicas))
		}
		profiled()
		some, err := c.CoreV1().Pods("").List(ctx, metav1.ListOptions{Limit: changes})
		b.must(err)
		if n := changes + int(*some.RemainingItemCount); n != i*applications*replicas {
			b.Fatalf("%s: there are %d", size, n)
		}
		time.Sleep(atRest)
		costs.memory(size, applications*replicas)
		for _, pod := range some.Items {
			pod.Status.Message = size
			from := time.Now()
			_, err := c.CoreV1().Pods("default").UpdateStatus(ctx, &pod, metav1.UpdateOptions{})
			b.must(err)
			changed = append(changed, time.Since(from))
		}
		costs.time(size, "CPU to make and place a pod", placed)
		costs.time(size, "a pod's status is written", changed)
		costs.time(size, "CPU when a machine reports", reports(b, h, c, i))
	}
	b.profile(h, "large-heap", "heap?gc=1")()
	waiting, err := c.CoreV1().Pods("").List(ctx, metav1.ListOptions{Limit: 1, FieldSelector: "spec.nodeName="})
	if b.must(err); len(waiting.Items) > 0 {
		b.Fatalf("%s has no place", waiting.Items[0].Name)
	}
	b.add(figure{what: "most memory, with a list that looks into each pod", ours: fmt.Sprintf("%d MiB", residentOf(b, h.PID(), "VmHWM")>>20)})
}

func application(ctx context.Context, c *kubernetes.Clientset, name string, replicas int32) error {
	d := deployment(name, replicas, spec())
	if _, err := c.AppsV1().Deployments("default").Create(ctx, d, metav1.CreateOptions{}); err != nil {
		return err
	}
	_, err := c.CoreV1().Services("default").Create(ctx, &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       corev1.ServiceSpec{Selector: d.Spec.Selector.MatchLabels, Ports: []corev1.ServicePort{{Port: 80}}},
	}, metav1.CreateOptions{})
	return err
}

// reports has machines of a step write their status, so far apart that no two are looked at together.
func reports(b *bench, h *lab.Host, c *kubernetes.Clientset, step int) (took []time.Duration) {
	const machines, apart = 100, 10 * time.Millisecond
	ctx, agent := context.Background(), []int{h.PID()}
	defer b.profile(h, "reports", "profile?seconds=3")()
	for third := range 3 {
		before := cpu(b, agent)
		for n := range machines {
			_, err := c.CoreV1().Nodes().PatchStatus(ctx, fmt.Sprintf("n%d-%d", step, n), fmt.Appendf(nil, `{"status":{"nodeInfo":{"bootID":"%d"}}}`, third))
			b.must(err)
			time.Sleep(apart)
		}
		took = append(took, (cpu(b, agent)-before)/machines)
	}
	return took
}

func simulated(name string) *corev1.Node {
	room := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("8"), corev1.ResourceMemory: resource.MustParse("32Gi"), corev1.ResourcePods: resource.MustParse("110")}
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name}},
		Status:     corev1.NodeStatus{Capacity: room, Allocatable: room, Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
	}
}
