//go:build integration

package nft_test

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/firewall"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/container"
)

// A lab (forward_test.go) has network namespaces for a node (l.host, at nodeIP), its pods, an external host (l.outside)
// and another node (l.others, with otherPod). serve and servePods start servers on port 8080 that respond with their
// own IP, and over TCP then echo. setService takes a name, the frontends and the endpoints' IPs.

const dnsIP = "10.96.0.10"

// newLocalLab is a lab whose host has the cluster DNS address, with the server on port 8080. The rules forward port 53
// of that address to the server, and allow node ports at 127.0.0.1.
func newLocalLab(t *testing.T, pods ...string) *lab {
	l := newLab(t, pods...)
	l.sh(l.host, "ip addr add %s/32 dev lo scope host", dnsIP)
	env := labEnv
	env.DNS, env.Localhost = netip.MustParseAddrPort(dnsIP+":8080"), true
	l.plan = ruleset.NewPlan(env, l.read())
	l.repair()
	l.servePods()
	l.serve(l.host, dnsIP)
	return l
}

func (l *lab) read() ruleset.Rules {
	l.t.Helper()
	rules, err := l.table.Read(l.t.Context())
	if err != nil {
		l.t.Fatal(err)
	}
	return rules
}

// repair makes the kernel's table match the plan, as the agent does at startup.
func (l *lab) repair() { l.change(l.plan.Repair(l.read())) }

// respond answers each datagram to an address with name, until the socket is closed.
func (l *lab) respond(ns netns.NsHandle, address, name string) (socket net.PacketConn) {
	l.t.Helper()
	var err error
	if inNamespace(l.t, ns, func() { socket, err = net.ListenPacket(l.network("udp4"), l.family.Text(address)) }); err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { socket.Close() })
	go func() {
		for {
			_, from, err := socket.ReadFrom(make([]byte, 100))
			if err != nil {
				return
			}
			_, _ = socket.WriteTo([]byte(name), from)
		}
	}()
	return socket
}

// sender opens one UDP socket. The result sends a datagram and returns the response, or the error's text.
func (l *lab) sender(ns netns.NsHandle, to string) func() string {
	l.t.Helper()
	c, err := l.dial(ns, "udp4", to)
	if err != nil {
		l.t.Fatal(err)
	}
	return func() string {
		_ = c.SetDeadline(time.Now().Add(20 * time.Second))
		response := make([]byte, 100)
		n, err := c.Write([]byte("?"))
		if err == nil {
			n, err = c.Read(response)
		}
		if err != nil {
			return err.Error()
		}
		return string(response[:n])
	}
}

func expectResponse(t *testing.T, what string, send func() string, want string) {
	t.Helper()
	if got := send(); !strings.HasSuffix(got, want) {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func TestClusterDNSBesideAnotherServerOnPort53(t *testing.T) {
	l := newLocalLab(t, "10.64.0.9")
	pod := l.pods["10.64.0.9"]
	l.respond(l.host, "0.0.0.0:53", "other")
	for name, from := range map[string]netns.NsHandle{"pod": pod, "host": l.host} {
		expectResponse(t, name, l.sender(from, dnsIP+":53"), dnsIP)
		if server, _ := l.connect(from, dnsIP+":53"); server != dnsIP {
			t.Errorf("%s over TCP: %s responds", name, server)
		}
	}
	expectResponse(t, "the node's address", l.sender(l.outside, nodeIP+":53"), "other")
	if c := l.plan.Repair(l.read()); !c.Empty() {
		t.Errorf("the kernel's table differs from the plan: %+v", c)
	}
	l.sh(l.host, "nft list ruleset")
}

// The repair must delete the socket's conntrack entry, which would keep bypassing the new rules.
func TestADNSClientKeepsItsSocketWhenTheRulesArrive(t *testing.T) {
	l := newLocalLab(t, "10.64.0.9")
	l.sh(l.host, "nft flush chain ip troupe dns")
	l.respond(l.host, dnsIP+":53", "earlier agent")
	send := l.sender(l.pods["10.64.0.9"], dnsIP+":53")
	expectResponse(t, "without the rules", send, "earlier agent")
	l.repair()
	expectResponse(t, "with the rules", send, dnsIP)
}

func TestNodePortsAtLocalhost(t *testing.T) {
	l := newLocalLab(t, "10.64.0.2")
	l.serve(l.others, otherPod)
	l.serve(l.host, nodeIP)
	atLocalhost := func(proto uint8, port uint16) func(*ruleset.Port) {
		return func(p *ruleset.Port) {
			p.Proto, p.Fronts = proto, []ruleset.Front{{Addr: ruleset.Localhost, Port: port, Way: ruleset.Outside}}
		}
	}
	payload := bytes.Repeat([]byte("0123456789abcdef"), 1<<14)
	for _, backend := range []string{"10.64.0.2", otherPod, nodeIP} {
		l.setService("tcp", atLocalhost(ruleset.TCP, 30080), backend)
		c, err := l.dial(l.host, "tcp4", "127.0.0.1:30080")
		if err != nil {
			t.Fatalf("%s: %v", backend, err)
		}
		_ = c.SetDeadline(time.Now().Add(testTimeout))
		go func() { _, _ = c.Write(payload) }()
		r, echoed := bufio.NewReader(c), make([]byte, len(payload))
		greeting, _ := r.ReadString('\n')
		if _, err := io.ReadFull(r, echoed); err != nil || !strings.HasPrefix(greeting, backend+" ") || !bytes.Equal(echoed, payload) {
			t.Errorf("%s: greeting %q, error %v", backend, greeting, err)
		}
		l.setService("udp", atLocalhost(ruleset.UDP, 30053), backend)
		send := l.sender(l.host, "127.0.0.1:30053")
		expectResponse(t, "the first datagram", send, backend)
		expectResponse(t, "the second datagram", send, backend)
	}
	l.setService("tcp", atLocalhost(ruleset.TCP, 30080))
	if _, err := l.dial(l.host, "tcp4", "127.0.0.1:30080"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("without endpoints: %v; want ECONNREFUSED", err)
	}
	l.respond(l.host, "127.0.0.53:30053", "host")
	expectResponse(t, "another loopback address", l.sender(l.host, "127.0.0.53:30053"), "host")
}

// A host port makes the kernel accept loopback addresses on its pod's interface.
func TestLoopbackServicesStayPrivate(t *testing.T) {
	l := newLocalLab(t, "10.64.0.2")
	pod := l.pods["10.64.0.2"]
	l.sh(l.host, "echo 1 > /proc/sys/net/ipv4/conf/%s0/route_localnet", container.LinkPrefix)
	l.publish(nft.NewHostPorts(int(l.host)), "a", "10.64.0.2", container.HostPort{Protocol: "UDP", HostPort: 8125, ContainerPort: 8080})
	expectResponse(t, "the host port", l.sender(l.host, "127.0.0.1:8125"), "10.64.0.2")
	l.respond(l.host, "127.0.0.1:9000", "private")
	reaches := func(from netns.NsHandle, wait time.Duration) bool {
		c, err := l.dial(from, "udp4", "127.0.0.1:9000")
		if err != nil {
			t.Fatal(err)
		}
		_ = c.SetDeadline(time.Now().Add(wait))
		_, _ = c.Write([]byte("?"))
		if _, err = c.Read(make([]byte, 100)); err != nil && !os.IsTimeout(err) {
			t.Fatal(err)
		}
		return err == nil
	}
	for name, from := range map[string]netns.NsHandle{"a pod": pod, "the LAN": l.outside} {
		l.sh(from, "ip addr del 127.0.0.1/8 dev lo; echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet")
		if reaches(from, 300*time.Millisecond) {
			t.Errorf("%s reaches the host's loopback service", name)
		}
	}
	l.sh(l.host, "nft flush chain ip troupe loopback-prerouting")
	if !reaches(pod, testTimeout) {
		t.Error("the pod's datagram is lost even without the rule, so this test proves nothing")
	}
}

// publish sets a pod's host ports. Without ports, it removes the pod's rules.
func (l *lab) publish(h *nft.HostPorts, pod, ip string, ports ...container.HostPort) {
	l.t.Helper()
	addr, _ := netip.ParseAddr(ip)
	if err := h.Lead(container.Published{Pod: pod, Addr: addr, Ports: ports, DNS: netip.MustParseAddr(dnsIP)}); err != nil {
		l.t.Fatal(err)
	}
}

// The client keeps one socket, so each change must delete its conntrack entry.
func TestAUDPSenderFollowsItsHostPort(t *testing.T) {
	l := newLocalLab(t, "10.64.0.2", "10.64.0.3")
	h, port := nft.NewHostPorts(int(l.host)), container.HostPort{Protocol: "UDP", HostPort: 8125, ContainerPort: 8080}
	l.respond(l.host, nodeIP+":8125", "host")
	send := l.sender(l.outside, nodeIP+":8125")
	expectResponse(t, "before the first pod", send, "host")
	l.publish(h, "a", "10.64.0.2", port)
	expectResponse(t, "the first pod", send, "10.64.0.2")
	l.publish(h, "b", "10.64.0.3", port)
	l.publish(h, "a", "")
	expectResponse(t, "its replacement", send, "10.64.0.3")
	h = nft.NewHostPorts(int(l.host))
	l.publish(h, "b", "10.64.0.3", port)
	l.publish(h, "b", "")
	expectResponse(t, "after a restart and the last pod", send, "host")
}

// The pod gets port 53 of 127.0.0.1 only if the host has no resolver there, and never that of systemd-resolved's stub
// or of the cluster DNS.
func TestHostPort53LeavesOtherResolversAlone(t *testing.T) {
	l := newLocalLab(t, "10.64.0.2", "10.64.0.9")
	l.sh(l.host, "echo 1 > /proc/sys/net/ipv4/conf/%s0/route_localnet", container.LinkPrefix)
	l.respond(l.host, "127.0.0.53:53", "stub")
	l.respond(l.host, "127.0.0.1:53", "local")
	h := nft.NewHostPorts(int(l.host))
	p := container.Published{
		Pod: "a", Addr: netip.MustParseAddr("10.64.0.2"), DNS: netip.MustParseAddr(dnsIP),
		Ports: []container.HostPort{{Protocol: "UDP", HostPort: 53, ContainerPort: 8080}},
	}
	for resolver, localhost := range map[bool]string{true: "local", false: "10.64.0.2"} {
		p.HostResolver = resolver
		if err := h.Lead(p); err != nil {
			t.Fatal(err)
		}
		expectResponse(t, "127.0.0.1", l.sender(l.host, "127.0.0.1:53"), localhost)
		expectResponse(t, "the stub resolver", l.sender(l.host, "127.0.0.53:53"), "stub")
		expectResponse(t, "cluster DNS", l.sender(l.pods["10.64.0.9"], dnsIP+":53"), dnsIP)
		expectResponse(t, "the node's address", l.sender(l.outside, nodeIP+":53"), "10.64.0.2")
	}
}

// The host's firewall drops all input except on loopback. Admit adds Troupe's allow rules to it.
func TestDNSAndLocalhostPassAHostFirewall(t *testing.T) {
	l := newLocalLab(t, "10.64.0.2")
	l.sh(l.host, `nft 'table inet host { chain input { type filter hook input priority 0; policy drop; iif lo accept; }; }'`)
	if _, err := firewall.New(int(l.host)).Admit(t.Context(), netproxy.Passage{Pods: labEnv.ClusterCIDR, DNS: netip.MustParseAddr(dnsIP)}); err != nil {
		t.Fatal(err)
	}
	expectResponse(t, "DNS over UDP", l.sender(l.pods["10.64.0.2"], dnsIP+":53"), dnsIP)
	if server, _ := l.connect(l.pods["10.64.0.2"], dnsIP+":53"); server != dnsIP {
		t.Errorf("DNS over TCP: %s responds", server)
	}
	l.setService("web", func(p *ruleset.Port) {
		p.Fronts = []ruleset.Front{{Addr: ruleset.Localhost, Port: 30080, Way: ruleset.Outside}}
	}, "10.64.0.2")
	if server, _ := l.connect(l.host, "127.0.0.1:30080"); server != "10.64.0.2" {
		t.Errorf("the node port: %s responds", server)
	}
}
