//go:build integration && long

package dualstack_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/nodeaddress"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// pathMarker fills the payload that a podPair exchanges.
const pathMarker = "payload-in-plain-text."

// podPair is a cluster of two nodes with one pod on each.
type podPair struct {
	*lab.Cluster
	t *testing.T
}

func startPodPair(t *testing.T, flags ...string) podPair {
	c := e2e.StartCluster(t, 1, 1, flags...) // one server and one worker
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
		c.Hosts[0].TroupeIn(e2e.PodManifest(h.Name, "troupe-test:1", []string{"serve"}, "nodeName: "+h.Name), "apply", "-f", "-")
	}
	for _, h := range c.Hosts {
		e2e.WaitPod(t, c.Hosts[0], h.Name, "is ready", e2e.IsReady)
	}
	return podPair{c, t}
}

// waitPath waits until the pods have exchanged 1 MB by IPv6, with both nodes' routes on a link.
func (p podPair) waitPath(link string) {
	p.t.Helper()
	pods := make([]*corev1.Pod, len(p.Hosts))
	lab.Eventually(p.t, e2e.Timeout, "both pods have IPv6 addresses", func() (err error) {
		for i, h := range p.Hosts { // the server's agent can be restarting
			if pods[i], err = p.Hosts[0].Client().CoreV1().Pods(h.Namespace).Get(p.t.Context(), h.Name, metav1.GetOptions{}); err != nil {
				return err
			}
			if !clusternet.IPv6.PodIP(&pods[i].Status).IsValid() {
				return fmt.Errorf("pod %s has %v", h.Name, pods[i].Status.PodIPs)
			}
		}
		return nil
	})
	lab.Eventually(p.t, e2e.Timeout, "IPv6 passes over "+link, func() error {
		for i, h := range p.Hosts {
			route := h.Exec("sh", "-c", fmt.Sprintf("ip route get %s 2>&1 || true", clusternet.IPv6.PodIP(&pods[1-i].Status)))
			if !strings.Contains(route, " dev "+link+" ") {
				return fmt.Errorf("route on %s: %s", h.Name, route)
			}
		}
		return p.exchange(pods[0], pods[1])
	})
}

// exchange sends data to the second pod and back, and checks that the source address is kept.
func (p podPair) exchange(from, to *corev1.Pod) error {
	var l net.Listener
	if err := p.Hosts[1].InPod(to.UID)(func() (err error) {
		l, err = net.Listen("tcp", netip.AddrPortFrom(clusternet.IPv6.PodIP(&to.Status), 0).String())
		return err
	}); err != nil {
		return err
	}
	defer l.Close()
	ctx, cancel := context.WithTimeout(p.t.Context(), 20*time.Second)
	defer cancel()
	go func() {
		if c, err := l.Accept(); err == nil {
			defer c.Close()
			context.AfterFunc(ctx, func() { c.Close() })
			if c.RemoteAddr().(*net.TCPAddr).AddrPort().Addr() == clusternet.IPv6.PodIP(&from.Status) {
				_, _ = io.Copy(c, c) // the client notices what is missing
			}
		}
	}()
	var c net.Conn
	if err := p.Hosts[0].InPod(from.UID)(func() (err error) { c, err = net.DialTimeout("tcp", l.Addr().String(), 3*time.Second); return err }); err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { c.Close() })
	sent := bytes.Repeat([]byte(pathMarker), 1e6/len(pathMarker)+1)
	go func() { _, _ = c.Write(sent) }() // the read fails too
	received := make([]byte, len(sent))
	if _, err := io.ReadFull(c, received); err != nil || !bytes.Equal(sent, received) {
		return fmt.Errorf("the data did not return unchanged: %v", err)
	}
	return nil
}

// plainText returns the number of packets on the switch that show the data of an exchange.
func (p podPair) plainText(link string) int {
	p.t.Helper()
	p.waitPath(link)
	stop := p.Net.Capture(pathMarker)
	p.waitPath(link)
	size, packets := stop()
	if size < 1e6 {
		p.t.Errorf("the capture has only %d bytes", size)
	}
	return packets
}

// IPv6 traffic between pods uses the VXLAN tunnel while the hosts have only IPv4, direct routes once they have
// IPv6, and the WireGuard mesh while that is on.
func TestIPv6TakesEachKindOfPath(t *testing.T) {
	t.Parallel()
	p := startPodPair(t, e2e.DualStackFlags()...)
	server := p.Hosts[0]
	p.waitPath(pathset.TunnelName) // the hosts have no IPv6 addresses yet

	p.Net.EnableIPv6(p.Hosts...)
	if p.plainText("eth0") == 0 {
		t.Error("the capture misses unencrypted packets")
	}
	for _, h := range p.Hosts {
		n, err := server.Client().CoreV1().Nodes().Get(t.Context(), h.Name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		// A node lists its own endpoints in ReservedAnnotation, so that no Service can take them over.
		if nodeaddress.Host(n, clusternet.IPv6) != h.Addr6 || !strings.Contains(n.Annotations[api.ReservedAnnotation], h.Addr6.String()) {
			t.Errorf("node %s has the addresses %v, and reserves %s", h.Name, n.Status.Addresses, n.Annotations[api.ReservedAnnotation])
		}
		e2e.WaitPod(t, server, h.Name, "has its host's IPv6 address", func(pod *corev1.Pod) bool {
			return len(pod.Status.HostIPs) == 2 && pod.Status.HostIPs[1].IP == h.Addr6.String()
		})
	}

	server.Troupe("wireguard", "on")
	if packets := p.plainText(pathset.MeshName); packets > 0 {
		t.Errorf("%d packets are not encrypted", packets)
	}
	server.Troupe("wireguard", "off")
	p.waitPath("eth0")
}

// The cluster starts with IPv4 only. Repeating "troupe up" on the server with IPv6 ranges makes it dual-stack, while no
// IPv4 request may fail.
func TestAMeshTurnsIPv6OnWithoutLosingIPv4(t *testing.T) {
	t.Parallel()
	p := startPodPair(t, "--wireguard")
	server := p.Hosts[0]
	url := "http://" + e2e.Pod(t, server, p.Hosts[1].Name).Status.PodIP + ":8080/"
	e2e.WaitHTTP(t, server, url)
	traffic := e2e.StartTraffic(t, server, url)
	if out, stderr, code := server.TryUp(e2e.DualStackFlags()...); code != 0 {
		t.Fatalf("troupe up: exit code %d: %s%s", code, out, stderr)
	}
	p.waitPath(pathset.MeshName)
	traffic.StopAndCheck(t)
	if packets := p.plainText(pathset.MeshName); packets > 0 {
		t.Errorf("%d packets are not encrypted", packets)
	}
}

func TestANodeWithIPv6DisabledRunsIPv4Pods(t *testing.T) {
	t.Parallel()
	h := e2e.NewHost(t, lab.Options{Containerd: lab.StartContainerd(t), Switch: lab.NewSwitch(t), Flags: e2e.DualStackFlags()})
	h.Exec("sh", "-c", "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6")
	if out, stderr, code := h.TryUp(); code != 0 || !strings.Contains(stderr, "IPv6 is disabled by a sysctl") {
		t.Fatalf("troupe up: exit code %d: %s%s", code, out, stderr)
	}
	e2e.WaitOutput(t, h, "IPv6Disabled", "get", "events")
	h.LoadImages("troupe-test")
	e2e.DeployWeb(t, h, 1)
}
