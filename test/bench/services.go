package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// services compares pod-to-pod latency through a cluster IP and through the pod IP. The server only echoes, so
// that its work does not hide the difference.
func services(b *bench) {
	servicesIn(b, clusternet.IPv4, nil, "services", 1.03)
	servicesIn(b, clusternet.IPv6, e2e.DualStackFlags(), "IPv6 services", 1.05)
}

func servicesIn(b *bench, family clusternet.Family, flags []string, what string, limit float64) {
	h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b), Flags: flags})
	h.LoadImages("troupe-test")
	p := newPodBench(b, h)
	client, _ := p.create()
	server, _ := p.create()
	h.Troupe("label", "pod", server.Name, "app=echo")
	var listener net.Listener
	must.Succeed(b, h.InPod(server.UID)(func() (err error) {
		listener, err = net.Listen("tcp", ":8080")
		return err
	}))
	defer listener.Close()
	go echo(listener)
	made, direct := 0, netip.AddrPortFrom(family.PodIP(&server.Status), 8080).String()
	for _, n := range []int{1, 10_000} {
		addresses := make([]string, n-made)
		must.Succeed(b, each(n-made, func(i int) error {
			s, err := p.client.CoreV1().Services("default").Create(context.Background(), &corev1.Service{
				ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("s", made+i)},
				Spec: corev1.ServiceSpec{
					Selector: map[string]string{"app": "echo"}, IPFamilies: []corev1.IPFamily{family.Core()},
					Ports: []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromInt32(8080)}},
				},
			}, metav1.CreateOptions{})
			if err == nil {
				addresses[i] = net.JoinHostPort(s.Spec.ClusterIP, "80")
			}
			return err
		}))
		made = n
		b.settle(h)
		var connect, trip [2][]time.Duration
		must.Succeed(b, h.InPod(client.UID)(func() error {
			for i := range 10_000 {
				c, t, err := exchange([]string{addresses[len(addresses)-1], direct}[i%2])
				if err != nil {
					return err
				}
				connect[i%2], trip[i%2] = append(connect[i%2], c), append(trip[i%2], t)
			}
			return nil
		}))
		b.ratio(fmt.Sprintf("a connection and its first answer, %d %s", n, what), connect[0], "direct", connect[1], limit)
		b.ratio(fmt.Sprintf("a round trip on it, %d %s", n, what), trip[0], "direct", trip[1], limit)
	}
	h.Kill() // a graceful stop would update the endpoints of every Service
}

// each calls f for 0 to n-1, with a concurrency of callers.
func each(n int, f func(i int) error) error {
	var all errgroup.Group
	all.SetLimit(callers)
	for i := range n {
		all.Go(func() error { return f(i) })
	}
	return all.Wait()
}

// settle waits until the agent uses at most 10% of a core.
func (b *bench) settle(h *lab.Host) {
	lab.Eventually(b, waitTimeout, "the agent rests", func() error {
		before := cpu(b, []int{h.PID()})
		time.Sleep(500 * time.Millisecond)
		if used := cpu(b, []int{h.PID()}) - before; used > 50*time.Millisecond {
			return fmt.Errorf("it uses %s in half a second", used)
		}
		return nil
	})
}

func echo(l net.Listener) {
	for one := make([]byte, 1); ; {
		c, err := l.Accept()
		if err != nil {
			return
		}
		for err == nil {
			if _, err = c.Read(one); err == nil {
				_, err = c.Write(one)
			}
		}
		c.Close()
	}
}

func exchange(address string) (connect, trip time.Duration, err error) {
	const trips = 10
	from, one := time.Now(), make([]byte, 1)
	c, err := net.DialTimeout("tcp", address, waitTimeout)
	if err != nil {
		return 0, 0, err
	}
	defer c.Close()
	for i := 0; i <= trips && err == nil; i++ {
		if _, err = c.Write(one); err == nil {
			_, err = io.ReadFull(c, one)
		}
		if i == 0 {
			connect = time.Since(from)
		}
	}
	return connect, (time.Since(from) - connect) / trips, err
}
