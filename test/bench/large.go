package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// The objects that each step adds. The applications are created in three batches.
const (
	stepMachines     = 1000
	stepApplications = 300
	podsEach         = 100
)

// leader is a real leader whose nodes exist only as Node objects, without feeds or heartbeats. The benchmark
// writes the status that they would report.
type leader struct {
	b    *bench
	h    *lab.Host
	c    *kubernetes.Clientset
	step int
}

// clusterGrowth grows a cluster to 5,000 nodes and 150,000 pods. The pods belong to Deployments with one Service
// each, all in one namespace. A Job and a StatefulSet run throughout.
func clusterGrowth(b *bench) {
	h := lab.NewHost(b, lab.Options{Containerd: lab.StartContainerd(b)})
	file := filepath.Join(h.Dir, "large.yaml")
	must.Succeed(b, os.WriteFile(file, []byte("podCIDR: 10.128.0.0/10\nfailure: {silence: 10m}\n"), 0o600))
	up := func() {
		if _, stderr, code := h.TryUp("--config", file); code != 0 {
			b.Fatalf("%s", stderr)
		}
	}
	up()
	defer h.Kill()
	h.Troupe("cordon", h.Name)
	config := h.Config()
	config.ContentType = runtime.ContentTypeProtobuf
	c, err := kubernetes.NewForConfig(config)
	must.Succeed(b, err)
	l := &leader{b: b, h: h, c: c}
	l.startGuests()
	costs := newCurve(b, h)
	for l.step = 1; l.step <= steps; l.step++ {
		size := fmt.Sprintf("%d machines, %d pods", l.step*stepMachines, l.step*stepApplications*podsEach)
		must.Succeed(b, each(stepMachines, func(n int) error {
			_, err := c.CoreV1().Nodes().Create(context.Background(), fakeNode(l.machine(n)), metav1.CreateOptions{})
			return err
		}))
		b.settle(h)
		costs.time(size, "CPU to make and place a pod", l.cost("large", stepApplications/3*podsEach, l.grow))
		l.complete(size)
		time.Sleep(cacheExpiry)
		costs.memory(size, stepApplications*podsEach)
		costs.time(size, "CPU when a pod is Ready", l.cost("ready", podsEach, l.ready))
		costs.time(size, "CPU to replace a pod", l.cost("replaced", podsEach, l.replace))
		costs.time(size, "CPU when a machine reports", l.cost("reports", podsEach, l.report))
	}
	b.profile(h, "large-heap", "heap?gc=1")()
	if waiting := l.pods(metav1.ListOptions{Limit: 1, FieldSelector: "spec.nodeName="}); len(waiting.Items) > 0 {
		b.Fatalf("%s has no place", waiting.Items[0].Name)
	}
	b.add(figure{what: "most memory, with a list that looks into each pod", ours: fmt.Sprintf("%d MiB", residentOf(b, h.PID(), "VmHWM")>>20)})
	h.Kill()
	from := time.Now()
	up()
	answers := time.Since(from)
	profiled := b.profile(h, "restart", "profile?seconds=8")
	b.settle(h)
	b.add(figure{what: "killed and started, until it is up", ours: round(answers), baseline: "at rest after " + round(time.Since(from))})
	b.add(figure{what: "most memory for that", ours: fmt.Sprintf("%d MiB", residentOf(b, h.PID(), "VmHWM")>>20)})
	profiled()
}

// startGuests creates a Job and a StatefulSet, whose embedded controllers then watch all pods.
func (l *leader) startGuests() {
	const namespace = "guests" // the pods in the default namespace are counted
	ctx, meta, app := context.Background(), metav1.ObjectMeta{Name: "guest"}, deployment("guest", 1, spec()).Spec
	l.h.Troupe("create", "namespace", namespace)
	_, err := l.c.AppsV1().StatefulSets(namespace).Create(ctx, &appsv1.StatefulSet{
		ObjectMeta: meta, Spec: appsv1.StatefulSetSpec{Selector: app.Selector, Template: app.Template},
	}, metav1.CreateOptions{})
	must.Succeed(l.b, err)
	job := &batchv1.Job{ObjectMeta: meta, Spec: batchv1.JobSpec{Template: corev1.PodTemplateSpec{Spec: spec()}}}
	job.Spec.Template.Spec.RestartPolicy = corev1.RestartPolicyNever
	_, err = l.c.BatchV1().Jobs(namespace).Create(ctx, job, metav1.CreateOptions{})
	must.Succeed(l.b, err)
	lab.Eventually(l.b, waitTimeout, "the Job and the StatefulSet have a pod each", func() error {
		pods, err := l.c.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{})
		if err == nil && len(pods.Items) != 2 {
			return fmt.Errorf("there are %d pods", len(pods.Items))
		}
		return err
	})
}

// cost runs three batches of n changes. For each batch it returns the agent's CPU time per change, including the
// resulting reconciliation.
func (l *leader) cost(profile string, n time.Duration, do func(part int)) (took []time.Duration) {
	defer l.b.profile(l.h, profile, "profile?seconds=4")()
	agent := []int{l.h.PID()}
	for part := range 3 {
		before := cpu(l.b, agent)
		do(part)
		l.b.settle(l.h)
		took = append(took, (cpu(l.b, agent)-before)/n)
	}
	return took
}

func (l *leader) machine(n int) string { return fmt.Sprintf("n%d-%d", l.step, n) }

func (l *leader) application(part, n int) string { return fmt.Sprintf("d%d-%d-%d", l.step, part, n) }

func (l *leader) pods(o metav1.ListOptions) *corev1.PodList {
	list, err := l.c.CoreV1().Pods("default").List(context.Background(), o)
	must.Succeed(l.b, err)
	return list
}

func (l *leader) complete(size string) {
	if n := 1 + int(*l.pods(metav1.ListOptions{Limit: 1}).RemainingItemCount); n != l.step*stepApplications*podsEach {
		l.b.Fatalf("%s: there are %d", size, n)
	}
}

func (l *leader) grow(part int) {
	must.Succeed(l.b, each(stepApplications/3, func(n int) error {
		d := deployment(l.application(part, n), podsEach, spec())
		if _, err := l.c.AppsV1().Deployments("default").Create(context.Background(), d, metav1.CreateOptions{}); err != nil {
			return err
		}
		_, err := l.c.CoreV1().Services("default").Create(context.Background(), &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Name: d.Name},
			Spec:       corev1.ServiceSpec{Selector: d.Spec.Selector.MatchLabels, Ports: []corev1.ServicePort{{Port: 80}}},
		}, metav1.CreateOptions{})
		return err
	}))
}

// changeInterval is long enough that the agent does not batch two changes.
const changeInterval = 10 * time.Millisecond

// forEachPod calls do for each pod of the batch's first application, pausing in between.
func (l *leader) forEachPod(part int, do func(n int, p *corev1.Pod) error) {
	pods := l.pods(metav1.ListOptions{LabelSelector: "app=" + l.application(part, 0)}).Items
	if len(pods) != podsEach {
		l.b.Fatalf("%s has %d pods", l.application(part, 0), len(pods))
	}
	for n := range pods {
		must.Succeed(l.b, do(n, &pods[n]))
		time.Sleep(changeInterval)
	}
}

func (l *leader) ready(part int) {
	l.forEachPod(part, func(n int, p *corev1.Pod) error {
		p.Status.Phase, p.Status.PodIP = corev1.PodRunning, fmt.Sprintf("10.%d.%d.%d", 180+l.step, part, n+1)
		p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue})
		_, err := l.c.CoreV1().Pods("default").UpdateStatus(context.Background(), p, metav1.UpdateOptions{})
		return err
	})
}

func (l *leader) replace(part int) {
	l.forEachPod(part, func(_ int, p *corev1.Pod) error {
		return l.c.CoreV1().Pods("default").Delete(context.Background(), p.Name, *metav1.NewDeleteOptions(0))
	})
}

func (l *leader) report(part int) {
	for n := range podsEach {
		_, err := l.c.CoreV1().Nodes().PatchStatus(context.Background(), l.machine(n), fmt.Appendf(nil, `{"status":{"nodeInfo":{"bootID":"%d"}}}`, part))
		must.Succeed(l.b, err)
		time.Sleep(changeInterval)
	}
}

func fakeNode(name string) *corev1.Node {
	capacity := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("8"), corev1.ResourceMemory: resource.MustParse("32Gi"), corev1.ResourcePods: resource.MustParse("110")}
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name}},
		Status:     corev1.NodeStatus{Capacity: capacity, Allocatable: capacity, Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
	}
}
