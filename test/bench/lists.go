package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	listedPods = 50_000
	watchers   = 1000
	watched    = 500 // pods created during the watches
)

// listResults holds the measurements of one API server.
type listResults struct {
	create, list, watch []time.Duration
	memory              int64
}

// lists measures the API with many unscheduled pods, against kube-apiserver with etcd. Both are called with TLS
// and protobuf, and the clients do not decode lists or events.
func lists(b *bench) {
	h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b), Switch: lab.NewSwitch(b)})
	config, err := clientcmd.RESTConfigFromKubeConfig([]byte(h.Troupe("kubeconfig")))
	must.Succeed(b, err)
	config.Dial, config.QPS = h.Dial, -1
	ours := measureLists(b, config, []int{h.PID()}, func(name string) func() { return b.profile(h, name, "profile?seconds=3") })
	b.profile(h, "lists-heap", "heap?gc=1")()
	h.Kill()
	k, pids := startAPIServer(b)
	b.post(k.client, "/api/v1/namespaces/default/serviceaccounts", "metadata: {name: default}")
	theirs := measureLists(b, k.config, pids, func(string) func() { return func() {} })
	compare := func(what string, ours, theirs []time.Duration) figure {
		times := percentile(theirs, 50).Seconds() / percentile(ours, 50).Seconds()
		return figure{what: what, ours: formatMedian(ours), baseline: "Kubernetes " + formatMedian(theirs), ratio: fmt.Sprintf("%.2f", times), limit: "≥ 5 × as fast", missed: times < 5}
	}
	withoutLimit := func(f figure) figure { // the client limits these rates
		f.limit, f.missed = "", false
		return f
	}
	b.add(withoutLimit(compare("10,000 pods are created, of 50,000", ours.create, theirs.create)))
	b.add(compare("a list of 50,000 pods", ours.list, theirs.list))
	b.add(withoutLimit(compare("500 more reach 1,000 watchers", ours.watch, theirs.watch)))
	b.add(figure{
		what: "most memory for that", ours: fmt.Sprintf("%d MiB", ours.memory>>20), baseline: fmt.Sprintf("Kubernetes %d MiB", theirs.memory>>20),
		ratio: fmt.Sprintf("%.2f", float64(ours.memory)/float64(theirs.memory)),
	})
}

func measureLists(b *bench, config *rest.Config, processes []int, profile func(name string) (wait func())) (s listResults) {
	config.ContentType = runtime.ContentTypeProtobuf
	config.DisableCompression = true
	c, err := kubernetes.NewForConfig(config)
	must.Succeed(b, err)
	ctx, cancel := context.WithTimeout(context.Background(), 10*waitTimeout)
	defer cancel()
	created := profile("creates")
	for range 5 {
		from := time.Now()
		must.Succeed(b, createPods(ctx, c, listedPods/5))
		s.create = append(s.create, time.Since(from))
	}
	created()
	profiled := profile("lists")
	for range 5 {
		from := time.Now()
		body, err := c.CoreV1().RESTClient().Get().Resource("pods").Stream(ctx)
		must.Succeed(b, err)
		_, err = io.CopyBuffer(struct{ io.Writer }{io.Discard}, body, make([]byte, 1<<20)) // a large buffer keeps the client from being the bottleneck
		must.Succeed(b, err)
		s.list = append(s.list, time.Since(from))
	}
	profiled()
	defer profile("watchers")()
	for range 3 {
		s.watch = append(s.watch, fanOut(ctx, b, c))
	}
	for _, pid := range processes {
		s.memory += residentOf(b, pid, "VmHWM")
	}
	return s
}

func createPods(ctx context.Context, c *kubernetes.Clientset, n int) error {
	return each(n, func(int) error { return createUnscheduledPod(ctx, c, string(uuid.NewUUID())) })
}

func createUnscheduledPod(ctx context.Context, c *kubernetes.Clientset, name string) error {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": "many"}}, Spec: spec()}
	p.Spec.SchedulerName = "nobody"
	return c.CoreV1().RESTClient().Post().Namespace("default").Resource("pods").Body(p).Do(ctx).Error()
}

func fanOut(ctx context.Context, b *bench, c *kubernetes.Clientset) time.Duration {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watches := watchPods(ctx, b, c)
	from := time.Now()
	watches.deliver(ctx, b, c, watched)
	return time.Since(from)
}

// podWatches are open watches of all pods.
type podWatches []*bufio.Reader

// watchPods opens watches that last until ctx ends.
func watchPods(ctx context.Context, b *bench, c *kubernetes.Clientset) (all podWatches) {
	now, err := c.CoreV1().Pods("").List(ctx, metav1.ListOptions{Limit: 1})
	must.Succeed(b, err)
	for range watchers {
		body, err := c.CoreV1().RESTClient().Get().Resource("pods").Param("watch", "true").Param("resourceVersion", now.ResourceVersion).Stream(ctx)
		must.Succeed(b, err)
		context.AfterFunc(ctx, func() { body.Close() })
		all = append(all, bufio.NewReaderSize(body, 64<<10))
	}
	return all
}

// deliver creates n pods and waits until every watch has received n events.
func (w podWatches) deliver(ctx context.Context, b *bench, c *kubernetes.Clientset, n int) {
	var all errgroup.Group
	for _, events := range w {
		all.Go(func() error {
			for range n {
				length, err := events.Peek(4)
				if err == nil {
					_, err = events.Discard(4 + int(binary.BigEndian.Uint32(length)))
				}
				if err != nil {
					return fmt.Errorf("a watch has ended: %w", err)
				}
			}
			return nil
		})
	}
	must.Succeed(b, createPods(ctx, c, n))
	must.Succeed(b, all.Wait())
}
