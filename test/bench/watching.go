package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	watchedWorkloads = 1000
	watchingLimit    = 1.0 // percent of a core
)

// problemChecks measures what a notification destination adds to the CPU time of an agent that is both the
// leader and the only node. Each workload is a Deployment with one real pod and a Service.
func problemChecks(b *bench) {
	h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b), Flags: []string{"--max-pods=1000", "--node-cidr-mask-size=21"}})
	h.LoadImages("troupe-test")
	client, pod := h.Client(), serving()
	pod.Containers[0].ReadinessProbe = nil // the noise of a thousand probes would hide the result
	for i := range watchedWorkloads {
		name := fmt.Sprint("app-", i)
		pod.Containers[0].Env = []corev1.EnvVar{{Name: "BACKEND_URL", Value: fmt.Sprintf("http://app-%d:8080", i/2)}}
		pod.EnableServiceLinks = new(false)
		_, err := client.CoreV1().Services("default").Create(context.Background(), &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec:       corev1.ServiceSpec{Selector: map[string]string{"app": name}, Ports: []corev1.ServicePort{{Port: 8080}}},
		}, metav1.CreateOptions{})
		must.Succeed(b, err)
		_, err = client.AppsV1().Deployments("default").Create(context.Background(), deployment(name, 1, pod), metav1.CreateOptions{})
		must.Succeed(b, err)
		if i%50 == 49 {
			h.Troupe("rollout", "status", "deployment", name, "--timeout=5m")
		}
	}
	time.Sleep(cacheExpiry)

	var listener net.Listener
	must.Succeed(b, h.In(func() (err error) { listener, err = net.Listen("tcp", "127.0.0.1:0"); return err }))
	var received atomic.Int32
	receiver := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { received.Add(1) })}
	go func() { _ = receiver.Serve(listener) }() // until Close
	defer receiver.Close()

	percent := func() float64 {
		used := cpuMeter(b, []int{h.PID()})
		time.Sleep(idleSpan)
		return 100 * used().Seconds() / idleSpan.Seconds()
	}
	without := percent()
	h.Troupe("notify", "add", "bench", "http://"+listener.Addr().String())
	with := percent()
	b.profile(h, "watching", "profile?seconds=42")()
	if n := received.Load(); n > 0 {
		b.Fatalf("a healthy cluster sent %d messages:\n%s", n, h.Troupe("why", "-A"))
	}
	b.add(figure{
		what: fmt.Sprintf("agent with %d healthy workloads and a destination: of a core", watchedWorkloads),
		ours: fmt.Sprintf("%.2f %%", with), baseline: fmt.Sprintf("without a destination %.2f %%", without),
		ratio: fmt.Sprintf("%+.2f %%", with-without), limit: fmt.Sprintf("< +%.0f %%", watchingLimit), missed: with-without >= watchingLimit,
	})
}
