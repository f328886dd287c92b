package main

import (
	"context"
	"net"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	endpoints    = 20
	pollInterval = 200 * time.Microsecond
)

// endpoint measures the time from when a client sees a pod Ready until its Service forwards to it. dnsPropagation
// covers DNS.
func endpoint(b *bench) {
	h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b)})
	h.LoadImages("troupe-test")
	p := newPodBench(b, h)
	address := p.service()
	var took []time.Duration
	for range endpoints {
		took = append(took, p.endpoint(address))
		p.clear()
	}
	b.addWithLimit("pod Ready → service forwards to it, p50", took, 5*time.Millisecond)
}

// addWithLimit adds a figure whose median must not exceed an absolute limit.
func (b *bench) addWithLimit(what string, ours []time.Duration, limit time.Duration) {
	b.add(figure{what: what, ours: formatMedian(ours), limit: "≤ " + limit.String(), missed: percentile(ours, 50) > limit})
}

// service creates the Service "endpoint" and returns its address.
func (p *podBench) service() string {
	s, err := p.client.CoreV1().Services("default").Create(context.Background(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "endpoint"},
		Spec: corev1.ServiceSpec{
			Selector: map[string]string{"app": "endpoint"},
			Ports:    []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromInt32(8080)}},
		},
	}, metav1.CreateOptions{})
	must.Succeed(p.b, err)
	return net.JoinHostPort(s.Spec.ClusterIP, "80")
}

// endpoint creates a pod, and returns the time from its readiness until the Service at address accepts a
// connection.
func (p *podBench) endpoint(address string) time.Duration {
	until, stop := p.startWatch()
	defer stop()
	p.n++
	name := "p" + strconv.Itoa(p.n)
	connects := p.pollInHost(func() bool {
		c, err := net.DialTimeout("tcp", address, time.Second)
		if err == nil {
			c.Close()
		}
		return err == nil
	})
	_, err := p.api.Create(context.Background(), &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": "endpoint"}}, Spec: serving(),
	}, metav1.CreateOptions{})
	must.Succeed(p.b, err)
	at := until(name+" is Ready", func(o *corev1.Pod, _ bool) bool {
		return o.Name == name && ready(o)
	})
	return max(0, (<-connects).Sub(at))
}

// serving returns the spec of a pod that is Ready once it listens.
func serving() corev1.PodSpec {
	s := spec()
	s.Containers[0].Args = []string{"serve"}
	s.Containers[0].ReadinessProbe = &corev1.Probe{
		ProbeHandler:  corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromInt32(8080)}},
		PeriodSeconds: 1,
	}
	return s
}

// pollInHost polls f in the host's network namespace, and sends the time at which f succeeds or the poll times
// out.
func (p *podBench) pollInHost(f func() bool) <-chan time.Time {
	out := make(chan time.Time, 1)
	go func() {
		err := p.h.In(func() error {
			for deadline := time.Now().Add(waitTimeout); time.Now().Before(deadline); time.Sleep(pollInterval) {
				if f() {
					break
				}
			}
			return nil
		})
		if err != nil {
			p.b.Errorf("look from the host: %v", err)
		}
		out <- time.Now()
	}()
	return out
}
