//go:build integration

package nft_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/addrtest"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/netproxy/suite"
	"github.com/troupe-sh/troupe/runtime/container"
)

// lab is a node with pods connected as package sandbox connects them, an external host, and a link to
// another node's pods. table is the node's nftables table, and plan holds the desired rules. plan.Repair returns the
// change from the given rules to those.
type lab struct {
	t                     testing.TB
	family                addrtest.Family // into which the lab's methods translate IPv4 addresses
	host, outside, others netns.NsHandle
	pods                  map[string]netns.NsHandle
	table                 *nft.Table
	plan                  *ruleset.Plan
}

const (
	nodeIP    = "192.0.2.1"
	gatewayIP = "10.64.0.1" // the node's address in its pod CIDR
	outsideIP = "192.0.2.7" // the external host
	otherPod  = "10.64.1.2" // a pod on the other node
	serviceIP = "10.96.0.20"
)

var labEnv = ruleset.Env{
	Node: "n1", ServiceCIDR: netip.MustParsePrefix("10.96.0.0/16"), ClusterCIDR: netip.MustParsePrefix("10.64.0.0/10"),
}

// labScripts has the commands that differ between the families.
var labScripts = [...]struct{ namespace, host, pod string }{
	addrtest.IPv4: {
		namespace: "true",
		host: `echo 1 > /proc/sys/net/ipv4/ip_forward
			ip addr add 10.64.0.1/32 dev lo
			ip rule add iif lo to 10.96.0.0/16 lookup 116
			ip route add 10.96.0.0/16 dev lo src 10.64.0.1 table 116`,
		pod: `ip route add 169.254.1.1 dev eth0 scope link
			ip route add default via 169.254.1.1
			ip neigh replace 169.254.1.1 lladdr ee:ee:ee:ee:ee:ee dev eth0 nud permanent`,
	},
	addrtest.IPv6: {
		namespace: "echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad",
		host: `echo 1 > /proc/sys/net/ipv6/conf/all/forwarding
			ip link add name own up arp off type veth peer name own-peer
			ip link set own-peer up
			ip addr add 10.64.0.1/32 dev own nodad
			ip -6 rule add iif lo to 10.96.0.0/16 lookup 116
			ip route add 10.96.0.0/16 dev own src 10.64.0.1 table 116`,
		pod: `ip route add default via fe80::1 dev eth0
			ip neigh replace fe80::1 lladdr ee:ee:ee:ee:ee:ee dev eth0 nud permanent`,
	},
}

func newLab(t testing.TB, pods ...string) *lab { return newLabOf(t, addrtest.IPv4, pods...) }

func newLabOf(t testing.TB, f addrtest.Family, pods ...string) *lab {
	l := &lab{t: t, family: f, pods: map[string]netns.NsHandle{}}
	l.host, l.outside, l.others = l.newNS(), l.newNS(), l.newNS()
	l.sh(l.host, `%s
		ip route add unreachable 10.96.0.0/16
		ip route add unreachable 10.64.0.0/10`, labScripts[f].host)
	l.join(l.outside, "out")
	l.sh(l.host, "ip addr add %s/24 dev out", nodeIP)
	l.sh(l.outside, "ip addr add %s/24 dev eth0; ip route add default via %s", outsideIP, nodeIP)
	l.join(l.others, "oth")
	l.sh(l.host, "ip addr add 198.51.100.1/24 dev oth; ip route add 10.64.1.0/24 via 198.51.100.2")
	l.sh(l.others, "ip addr add 198.51.100.2/24 dev eth0; ip addr add %s/32 dev lo; ip route add default via 198.51.100.1", otherPod)
	for i, p := range pods {
		ns := l.newNS()
		link := fmt.Sprint(container.LinkPrefix, i)
		l.join(ns, link)
		l.sh(ns, "ip addr add %s/32 dev eth0\n%s", p, labScripts[f].pod)
		l.sh(l.host, "ip link set %s address ee:ee:ee:ee:ee:ee; ip route add %s dev %s src %s", link, p, link, gatewayIP)
		l.pods[p] = ns
	}
	l.table = nft.NewOf(int(l.host), f.Family())
	l.plan = ruleset.NewPlan(l.env(), ruleset.NewRules())
	l.change(l.plan.Repair(ruleset.NewRules()))
	return l
}

func (l *lab) env() ruleset.Env {
	e := labEnv
	e.Family, e.ServiceCIDR, e.ClusterCIDR = l.family.Family(), l.family.Prefix(e.ServiceCIDR), l.family.Prefix(e.ClusterCIDR)
	return e
}

func (l *lab) newNS() netns.NsHandle {
	ns := suite.NewNS(l.t)
	l.sh(ns, "ip link set lo up; %s", labScripts[l.family].namespace)
	return ns
}

// network returns "tcp4" or "udp4" in the lab's family.
func (l *lab) network(name string) string {
	return strings.TrimSuffix(name, "4") + clusternet.Select(l.family.Family(), "4", "6")
}

func (l *lab) addr(a ruleset.Addr) ruleset.Addr {
	if a != (ruleset.Addr{}) {
		a, _ = ruleset.AddrOf(l.family.Addr(a.IP()))
	}
	return a
}

// sh runs a script in a namespace, after translating its IPv4 addresses and nft keywords into the lab's family.
func (l *lab) sh(ns netns.NsHandle, script string, arg ...any) {
	l.t.Helper()
	script = l.family.Text(fmt.Sprintf(script, arg...))
	if l.family == addrtest.IPv6 {
		script = strings.NewReplacer("ip troupe", "ip6 troupe", "ip saddr", "ip6 saddr", "ip daddr", "ip6 daddr", "ipv4_addr", "ipv6_addr").Replace(script)
	}
	if out, err := runIn(ns, "sh", "-ec", script); err != nil {
		l.t.Fatalf("%s: %v: %s", script, err, out)
	}
	if l.family == addrtest.IPv6 && strings.Contains(script, "ip addr add") {
		l.awaitAddresses(ns)
	}
}

// awaitAddresses waits until a namespace's IPv6 addresses are usable. The kernel activates a new address in the
// background, even on a link without duplicate address detection.
func (l *lab) awaitAddresses(ns netns.NsHandle) {
	l.t.Helper()
	for deadline := time.Now().Add(testTimeout); ; time.Sleep(5 * time.Millisecond) {
		tentative, err := runIn(ns, "ip", "-6", "-oneline", "addr", "show", "scope", "global", "tentative")
		if err != nil || time.Now().After(deadline) {
			l.t.Fatalf("wait for tentative addresses: %v: %s", err, tentative)
		}
		if len(tentative) == 0 {
			return
		}
	}
}

// join connects a namespace's eth0 to the host.
func (l *lab) join(ns netns.NsHandle, link string) {
	l.t.Helper()
	l.sh(l.host, "ip link add %s type veth peer name eth0 netns /proc/%d/fd/%d; ip link set %s up", link, os.Getpid(), int(ns), link)
	l.sh(ns, "ip link set lo up; ip link set eth0 up")
}

// change writes c to the kernel, and deletes the conntrack entries that c makes stale.
func (l *lab) change(c ruleset.Change) {
	l.t.Helper()
	if err := l.table.Change(context.Background(), c); err != nil {
		l.t.Fatal(err)
	}
	if err := l.table.Cut(context.Background(), c.Flows); err != nil {
		l.t.Fatal(err)
	}
}

// setService writes a Service with endpoints on port 8080. with adds its frontends.
func (l *lab) setService(name string, with func(*ruleset.Port), endpoints ...string) {
	l.t.Helper()
	p := ruleset.Port{Name: "0-" + name, Proto: ruleset.TCP}
	for _, e := range endpoints {
		p.Any = append(p.Any, endpointAt(e))
	}
	with(&p)
	for i := range p.Fronts {
		p.Fronts[i].Addr = l.addr(p.Fronts[i].Addr)
	}
	for _, endpoints := range [][]ruleset.Endpoint{p.Any, p.Local} {
		for i := range endpoints {
			endpoints[i].Addr = l.addr(endpoints[i].Addr)
		}
	}
	c, _, err := l.plan.Set(name, ruleset.Service{Ports: []ruleset.Port{p}})
	if err != nil {
		l.t.Fatal(err)
	}
	l.change(c)
}

func endpointAt(e string) ruleset.Endpoint {
	a, _ := ruleset.AddrOf(netip.MustParseAddr(e))
	here := e != otherPod
	return ruleset.Endpoint{Backend: ruleset.Backend{Addr: a, Port: 8080}, Local: here, Self: here}
}

// withFrontend adds an IP and port at which clients reach the Service.
func withFrontend(ip string, port uint16) func(*ruleset.Port) {
	return func(p *ruleset.Port) {
		a, _ := ruleset.AddrOf(netip.MustParseAddr(ip))
		p.Fronts = append(p.Fronts, ruleset.Front{Addr: a, Port: port})
	}
}

// withNodePort adds a node port. ruleset.Outside and OutsideLocal are the external traffic policies Cluster and Local.
func withNodePort(port uint16, way ruleset.Way) func(*ruleset.Port) {
	return func(p *ruleset.Port) {
		p.Fronts = append(p.Fronts, ruleset.Front{Port: port, Way: way})
		for _, e := range p.Any {
			if e.Local {
				p.Local = append(p.Local, e)
			}
		}
	}
}

// inNamespace calls f on a thread in the namespace, so that f creates its sockets there.
func inNamespace(t testing.TB, ns netns.NsHandle, f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // and never unlocked: the thread ends with the goroutine
		if err := netns.Set(ns); err != nil {
			t.Error(err)
			return
		}
		f()
	}()
	<-done
}

// serve sends the server's and the client's address on each TCP connection, and then echoes. It answers
// UDP with the server's address.
func (l *lab) serve(ns netns.NsHandle, ip string) {
	l.t.Helper()
	inNamespace(l.t, ns, func() {
		tcp, err := net.Listen(l.network("tcp4"), l.family.Text(ip+":8080"))
		if err != nil {
			l.t.Error(err)
			return
		}
		l.t.Cleanup(func() { tcp.Close() })
		go func() {
			for {
				c, err := tcp.Accept()
				if err != nil {
					return
				}
				go func() {
					defer c.Close()
					host := l.family.Original(netip.MustParseAddrPort(c.RemoteAddr().String()).Addr())
					fmt.Fprintf(c, "%s %s\n", ip, host)
					_, _ = io.Copy(c, c)
				}()
			}
		}()
		udp, err := net.ListenPacket(l.network("udp4"), l.family.Text(ip+":8080"))
		if err != nil {
			l.t.Error(err)
			return
		}
		l.t.Cleanup(func() { udp.Close() })
		go func() {
			buf := make([]byte, 100)
			for {
				_, from, err := udp.ReadFrom(buf)
				if err != nil {
					return
				}
				_, _ = udp.WriteTo([]byte(ip), from)
			}
		}()
	})
}

func (l *lab) servePods() {
	l.t.Helper()
	for ip, ns := range l.pods {
		l.serve(ns, ip)
	}
}

const testTimeout = 3 * time.Minute

func (l *lab) dial(ns netns.NsHandle, network, to string) (c net.Conn, err error) {
	inNamespace(l.t, ns, func() { c, err = net.DialTimeout(l.network(network), l.family.Text(to), testTimeout) })
	if err == nil {
		l.t.Cleanup(func() { c.Close() })
	}
	return c, err
}

// connect opens a TCP connection, and returns the server's address and the client address that the server saw.
func (l *lab) connect(ns netns.NsHandle, to string) (server, client string) {
	l.t.Helper()
	c, err := l.dial(ns, "tcp4", to)
	if err != nil {
		l.t.Fatal(err)
	}
	defer c.Close()
	line, err := bufio.NewReader(c).ReadString('\n')
	if err != nil {
		l.t.Fatal(err)
	}
	server, client, _ = strings.Cut(strings.TrimSpace(line), " ")
	return server, client
}

func TestKernelRoundRobinIsExact(t *testing.T) {
	addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
		l := newLabOf(t, f, "10.64.0.2", "10.64.0.3", "10.64.0.4", "10.64.0.9")
		l.servePods()
		client := l.pods["10.64.0.9"]
		l.setService("three", withFrontend(serviceIP, 80), "10.64.0.2", "10.64.0.3", "10.64.0.4")
		l.setService("a", withFrontend("10.96.0.21", 80), "10.64.0.2", "10.64.0.3")
		l.setService("b", withFrontend("10.96.0.22", 80), "10.64.0.2", "10.64.0.3")
		got := map[string]int{}
		for range 300 {
			server, source := l.connect(client, serviceIP+":80")
			if source != "10.64.0.9" {
				t.Fatalf("the server sees the source %s, want the client pod's IP", source)
			}
			got[server]++
		}
		if d := cmp.Diff(map[string]int{"10.64.0.2": 100, "10.64.0.3": 100, "10.64.0.4": 100}, got); d != "" {
			t.Error(d)
		}
		got = map[string]int{}
		for range 20 {
			a, _ := l.connect(client, "10.96.0.21:80")
			b, _ := l.connect(client, "10.96.0.22:80")
			got["a "+a]++
			got["b "+b]++
		}
		if d := cmp.Diff(map[string]int{"a 10.64.0.2": 10, "a 10.64.0.3": 10, "b 10.64.0.2": 10, "b 10.64.0.3": 10}, got); d != "" {
			t.Error(d)
		}
	})
}

// The client's address is kept unless replies would bypass this node. 198.51.100.1 is its address towards the other
// node.
func TestSourceAddressSeenByBackend(t *testing.T) {
	addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
		l := newLabOf(t, f, "10.64.0.2", "10.64.0.9")
		l.servePods()
		l.serve(l.others, otherPod)
		l.serve(l.outside, outsideIP)
		l.setService("self", withFrontend(serviceIP, 80), "10.64.0.2")
		l.setService("cluster", withNodePort(30080, ruleset.Outside), otherPod)
		l.setService("local", withNodePort(30081, ruleset.OutsideLocal), "10.64.0.2", otherPod)
		pod := l.pods["10.64.0.9"]
		for name, c := range map[string]struct {
			from           netns.NsHandle
			to             string
			server, client string
		}{
			"a pod":                             {pod, serviceIP + ":80", "10.64.0.2", "10.64.0.9"},
			"a pod that calls itself":           {l.pods["10.64.0.2"], serviceIP + ":80", "10.64.0.2", gatewayIP},
			"the node":                          {l.host, serviceIP + ":80", "10.64.0.2", gatewayIP},
			"from outside to a node port":       {l.outside, nodeIP + ":30080", otherPod, "198.51.100.1"},
			"from outside to a local node port": {l.outside, nodeIP + ":30081", "10.64.0.2", outsideIP},
			"from outside to a cluster IP":      {l.outside, serviceIP + ":80", "10.64.0.2", gatewayIP},
			"a pod to a node port":              {pod, nodeIP + ":30080", otherPod, "198.51.100.1"},
			"the node to its node port":         {l.host, nodeIP + ":30080", otherPod, "198.51.100.1"},
			"a pod to another node's pod":       {pod, otherPod + ":8080", otherPod, "10.64.0.9"},
			"a pod to an external host":         {pod, outsideIP + ":8080", outsideIP, nodeIP},
			"the node to an external host":      {l.host, outsideIP + ":8080", outsideIP, nodeIP},
			"the node to a pod of this node":    {l.host, "10.64.0.2:8080", "10.64.0.2", gatewayIP},
		} {
			t.Run(name, func(t *testing.T) {
				server, client := l.connect(c.from, c.to)
				if server != c.server || client != c.client {
					t.Errorf("%s sees %s, want %s to see %s", server, client, c.server, c.client)
				}
			})
		}
	})
}

// The endpoint is the node itself, as for a hostNetwork pod. respond (local_test.go) replies to each datagram with
// "host".
func TestTheNodeReachesAUDPServerOnItsOwnNetwork(t *testing.T) {
	addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
		l := newLabOf(t, f)
		l.sh(l.host, "ip route add 10.96.0.20 dev out src %s", gatewayIP)
		l.respond(l.host, ":8080", "host")
		l.setService("statsd", func(p *ruleset.Port) {
			p.Proto = ruleset.UDP
			withFrontend("10.96.0.20", 80)(p)
		}, nodeIP)
		expectResponse(t, "the cluster IP", l.sender(l.host, "10.96.0.20:80"), "host")
	})
}

// A sender on the node itself can get EPERM, which is how the kernel reports that netfilter has rejected a datagram.
func TestNoEndpointsRejectsImmediately(t *testing.T) {
	addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
		l := newLabOf(t, f, "10.64.0.9")
		l.setService("none", func(p *ruleset.Port) {
			withFrontend(serviceIP, 80)(p)
			withFrontend("203.0.113.9", 80)(p)
			withNodePort(30080, ruleset.OutsideLocal)(p)
		})
		l.setService("dns", func(p *ruleset.Port) {
			p.Proto = ruleset.UDP
			withFrontend(serviceIP, 53)(p)
			withNodePort(30053, ruleset.Outside)(p)
		})
		pod := l.pods["10.64.0.9"]
		for name, c := range map[string]struct {
			from        netns.NsHandle
			network, to string
		}{
			"a pod":                             {pod, "tcp4", serviceIP + ":80"},
			"a pod, at no service":              {pod, "tcp4", "10.96.77.1:80"},
			"the node":                          {l.host, "tcp4", serviceIP + ":80"},
			"the node, at no service":           {l.host, "tcp4", "10.96.77.1:80"},
			"outside, at a node port":           {l.outside, "tcp4", nodeIP + ":30080"},
			"outside, at an external IP":        {l.outside, "tcp4", "203.0.113.9:80"},
			"outside, at a cluster IP":          {l.outside, "tcp4", serviceIP + ":80"},
			"a pod, over UDP":                   {pod, "udp4", serviceIP + ":53"},
			"the node, over UDP":                {l.host, "udp4", serviceIP + ":53"},
			"outside, at a node port, over UDP": {l.outside, "udp4", nodeIP + ":30053"},
			"a pod, at no service, over UDP":    {pod, "udp4", "10.96.77.1:53"},
			"the node, at a closed port":        {l.host, "tcp4", nodeIP + ":30099"},
		} {
			t.Run(name, func(t *testing.T) {
				conn, err := l.dial(c.from, c.network, c.to)
				if err == nil {
					if err := conn.SetDeadline(time.Now().Add(testTimeout)); err != nil {
						t.Fatal(err)
					}
					if _, err = conn.Write([]byte("x")); err == nil {
						_, err = conn.Read(make([]byte, 1))
					}
				}
				if !errors.Is(err, syscall.ECONNREFUSED) && !errors.Is(err, syscall.EPERM) {
					t.Errorf("got error %v, want ECONNREFUSED or EPERM", err)
				}
			})
		}
	})
}

// The changes are to another Service, to the connection's own Service, and to the whole table.
func TestAConnectionOutlivesChanges(t *testing.T) {
	addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
		l := newLabOf(t, f, "10.64.0.2", "10.64.0.3", "10.64.0.9")
		l.servePods()
		l.setService("web", withFrontend(serviceIP, 80), "10.64.0.2")
		c, err := l.dial(l.pods["10.64.0.9"], "tcp4", serviceIP+":80")
		if err != nil {
			t.Fatal(err)
		}
		r := bufio.NewReader(c)
		if _, err := r.ReadString('\n'); err != nil {
			t.Fatal(err)
		}
		for _, what := range []func(){
			func() { l.setService("other", withFrontend("10.96.0.99", 80), "10.64.0.3") },
			func() { l.setService("web", withFrontend(serviceIP, 80), "10.64.0.2", "10.64.0.3") },
			func() { l.setService("web", withFrontend(serviceIP, 80), "10.64.0.3") },
			func() {
				l.sh(l.host, "nft delete table ip troupe")
				kernel, err := l.table.Read(context.Background())
				if err != nil {
					t.Fatal(err)
				}
				l.change(l.plan.Repair(kernel))
			},
		} {
			what()
			if err := c.SetDeadline(time.Now().Add(testTimeout)); err != nil {
				t.Fatal(err)
			}
			if _, err := fmt.Fprintln(c, "still"); err != nil {
				t.Fatal(err)
			}
			if line, err := r.ReadString('\n'); line != "still\n" {
				t.Fatalf("the established connection returned %q, %v; want the echo", line, err)
			}
		}
		if server, _ := l.connect(l.pods["10.64.0.9"], serviceIP+":80"); server != "10.64.0.3" {
			t.Errorf("a new connection went to %s, want 10.64.0.3", server)
		}
	})
}

// The client keeps using one socket.
func TestAUDPFlowFindsItsNewEndpoint(t *testing.T) {
	addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
		udp := func(p *ruleset.Port) {
			p.Proto = ruleset.UDP
			withFrontend(serviceIP, 53)(p)
			withNodePort(30053, ruleset.Outside)(p)
		}
		l := newLabOf(t, f, "10.64.0.2", "10.64.0.3", "10.64.0.9")
		l.servePods()
		type client struct {
			name string
			conn net.Conn
		}
		var clients []client
		for name, from := range map[string]netns.NsHandle{serviceIP + ":53": l.pods["10.64.0.9"], nodeIP + ":30053": l.outside} {
			c, err := l.dial(from, "udp4", name)
			if err != nil {
				t.Fatal(err)
			}
			clients = append(clients, client{name, c})
		}
		// Without a Service, the flow to the node port reaches a closed port of the host. It still gets a
		// conntrack entry.
		for _, c := range clients {
			_, _ = c.conn.Write([]byte("early"))
		}
		for _, want := range []string{"10.64.0.2", "10.64.0.3", "10.64.0.2"} {
			l.setService("dns", udp, want)
			for _, c := range clients {
				got := ""
				buf := make([]byte, 100)
				for end := time.Now().Add(testTimeout); got != want && time.Now().Before(end); {
					_, _ = c.conn.Write([]byte("x"))
					if err := c.conn.SetReadDeadline(time.Now().Add(100 * time.Millisecond)); err != nil {
						t.Fatal(err)
					}
					if n, err := c.conn.Read(buf); err == nil {
						got = string(buf[:n])
					}
				}
				if got != want {
					t.Errorf("%s is answered by %q, want %s", c.name, got, want)
				}
			}
		}
	})
}

// A client keeps its backend, and gets another when that backend is removed.
func TestAClientKeepsItsBackendInTheKernel(t *testing.T) {
	addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
		l := newLabOf(t, f, "10.64.0.2", "10.64.0.3", "10.64.0.4", "10.64.0.9", "10.64.0.8")
		l.servePods()
		sticky := func(p *ruleset.Port) {
			p.Affinity = time.Hour
			withFrontend(serviceIP, 80)(p)
			withNodePort(30080, ruleset.Outside)(p)
		}
		all := []string{"10.64.0.2", "10.64.0.3", "10.64.0.4"}
		l.setService("web", sticky, all...)
		client := l.pods["10.64.0.9"]
		expectSameBackend := func(want string) string {
			t.Helper()
			for i := range 6 {
				to := serviceIP + ":80"
				if i%2 == 1 {
					to = nodeIP + ":30080"
				}
				server, _ := l.connect(client, to)
				if want == "" {
					want = server
				}
				if server != want {
					t.Fatalf("answered by %s, before by %s", server, want)
				}
			}
			return want
		}
		first := expectSameBackend("")
		if other, _ := l.connect(l.pods["10.64.0.8"], serviceIP+":80"); other == first {
			t.Errorf("the next client is answered by %s too", other)
		}
		var rest []string
		for _, ip := range all {
			if ip != first {
				rest = append(rest, ip)
			}
		}
		l.setService("web", sticky, append(rest[:1:1], first)...)
		expectSameBackend(first)
		l.setService("web", sticky, rest...)
		next := expectSameBackend("")
		if next == first {
			t.Errorf("answered by %s, which is gone", next)
		}
		l.setService("web", sticky, all...)
		expectSameBackend(next)
		if out, err := runIn(l.host, "nft", "list", "ruleset"); err != nil {
			t.Errorf("list the ruleset: %v: %s", err, out)
		}
	})
}

// This includes tables with the same name in another family.
func TestOtherTablesAreLeftAlone(t *testing.T) {
	l := newLab(t, "10.64.0.2")
	l.sh(l.host, `nft add table inet troupe
		nft add table ip mine
		nft 'add chain ip mine c { type nat hook prerouting priority -100; }'
		nft add rule ip mine c tcp dport 1 redirect to :2
		nft 'add map inet troupe services { type ipv4_addr : verdict; }'`)
	list := func() string {
		var out []byte
		for _, of := range []string{"inet troupe", "ip mine"} {
			o, err := runIn(l.host, "sh", "-c", "nft list table "+of)
			if err != nil {
				t.Fatalf("nft list table: %v: %s", err, o)
			}
			out = append(out, o...)
		}
		return string(out)
	}
	before := list()
	l.setService("web", withFrontend(serviceIP, 80), "10.64.0.2")
	l.setService("web", withFrontend(serviceIP, 80))
	kernel, err := l.table.Read(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	if c := l.plan.Repair(kernel); !c.Empty() {
		t.Errorf("the table needs a repair, want none: %v", c)
	}
	if d := cmp.Diff(before, list()); d != "" {
		t.Error(d)
	}
}

// A connection that starts while the table is missing reaches its Service after the repair, on the same
// socket: TCP retransmits its SYN, and UDP sends the next datagram. Connections to the host itself are
// unaffected.
func TestPendingConnectionsRecoverAfterRepair(t *testing.T) {
	addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
		for name, script := range map[string]string{
			"deleted":                 "nft delete table ip troupe",
			"its rules flushed":       "nft flush table ip troupe",
			"its hook's rule flushed": "nft flush chain ip troupe output",
		} {
			t.Run(name, func(t *testing.T) {
				const own = "10.96.0.10"
				l := newLabOf(t, f, "10.64.0.2")
				l.servePods()
				l.sh(l.host, "ip addr add %s/32 dev lo", own)
				// The kernel tracks connections only while a rule needs conntrack.
				l.sh(l.host, `nft add table inet mine
				nft 'add chain inet mine c { type filter hook output priority 0; }'
				nft add rule inet mine c ct state new accept`)
				l.serve(l.host, own)
				stays, err := l.dial(l.host, "tcp4", own+":8080")
				if err != nil {
					t.Fatal(err)
				}
				l.setService("web", withFrontend(serviceIP, 80), "10.64.0.2")
				l.setService("dns", func(p *ruleset.Port) { p.Proto = ruleset.UDP; withFrontend(serviceIP, 53)(p) }, "10.64.0.2")
				l.sh(l.host, "%s", script)
				fd := startConnect(t, l.host, f.Text(serviceIP), 80)
				udp, err := l.dial(l.host, "udp4", serviceIP+":53")
				if err != nil {
					t.Fatal(err)
				}
				if _, err := udp.Write([]byte("early")); err != nil {
					t.Fatal(err)
				}
				kernel, err := l.table.Read(context.Background())
				if err != nil {
					t.Fatal(err)
				}
				l.change(l.plan.Repair(kernel))
				if _, err := udp.Write([]byte("x")); err != nil {
					t.Fatal(err)
				}
				if err := udp.SetReadDeadline(time.Now().Add(testTimeout)); err != nil {
					t.Fatal(err)
				}
				if n, err := udp.Read(make([]byte, 100)); err != nil || n == 0 {
					t.Errorf("over UDP: %v", err)
				}
				poll := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
				if n, err := unix.Poll(poll, int(testTimeout.Milliseconds())); err != nil || n == 0 {
					t.Fatalf("the connection was not established: %v", err)
				}
				buf := make([]byte, 100)
				n, err := unix.Read(fd, buf)
				if got := string(buf[:max(n, 0)]); err != nil || !strings.HasPrefix(got, "10.64.0.2 ") {
					t.Errorf("answered %q, error %v", got, err)
				}
				if _, err := stays.Write([]byte("x")); err != nil {
					t.Error(err)
				}
				if out, err := runIn(l.host, "conntrack", "-L", "-d", f.Text(own)); err == nil && !strings.Contains(string(out), "ESTABLISHED") {
					t.Errorf("the conntrack entry of a connection to the host was deleted: %s", out)
				}
			})
		}
	})
}

// startConnect sends a connection's first packet from a namespace, and does not wait.
func startConnect(t *testing.T, ns netns.NsHandle, ip string, port int) (fd int) {
	t.Helper()
	inNamespace(t, ns, func() {
		var err error
		addr := netip.MustParseAddr(ip)
		domain, to := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Port: port, Addr: addr.As16()})
		if addr.Is4() {
			domain, to = unix.AF_INET, &unix.SockaddrInet4{Port: port, Addr: addr.As4()}
		}
		if fd, err = unix.Socket(domain, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0); err != nil {
			t.Error(err)
			return
		}
		t.Cleanup(func() { _ = unix.Close(fd) })
		err = unix.Connect(fd, to)
		if !errors.Is(err, unix.EINPROGRESS) {
			t.Errorf("connect: %v", err)
		}
	})
	return fd
}

func TestForeignChangesAreRepaired(t *testing.T) {
	addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
		for name, script := range map[string]string{
			"a chain":                      "nft add chain ip troupe other; nft add rule ip troupe other accept",
			"a chain with a hook":          "nft 'add chain ip troupe other { type filter hook input priority 0; }'",
			"rules with sets of their own": "nft add rule ip troupe services ip saddr '{ 1.1.1.1, 2.2.2.2 }' tcp dport '{ 1, 2 }' drop",
			"sets of other types":          "nft 'add set ip troupe other { type ifname; }'; nft 'add set ip troupe m { typeof ip saddr . ct state; flags interval; }'",
			"a rule in a service's chain":  "nft insert rule ip troupe any-0-web drop",
			"an element that drops":        "nft delete element ip troupe services '{ 10.96.0.20 . tcp . 80 }'; nft add element ip troupe services '{ 10.96.0.20 . tcp . 80 : drop }'",
			"a foreign element":            "nft add element ip troupe services '{ 192.0.2.9 . tcp . 1 : drop }'",
			"another backend":              "nft delete element ip troupe slots '{ 0 }'; nft add element ip troupe slots '{ 0 : 1.2.3.4 . 5 }'",
			"a flush of all chains":        "nft flush table ip troupe",
			"no hook":                      "nft delete chain ip troupe prerouting",
			"a map of another shape": `nft flush chain ip troupe postrouting
			nft delete set ip troupe hairpin
			nft 'add set ip troupe hairpin { type ipv4_addr; }'`,
			"deleted": "nft delete table ip troupe",
			"dormant": "nft 'add table ip troupe { flags dormant; }'",
			"re-created as dormant": `nft delete table ip troupe
			nft 'add table ip troupe { flags dormant; }'`,
		} {
			t.Run(name, func(t *testing.T) {
				l := newLabOf(t, f, "10.64.0.2", "10.64.0.9")
				l.servePods()
				l.setService("web", withFrontend(serviceIP, 80), "10.64.0.2")
				notified := make(chan struct{}, 1000)
				stop, err := l.table.Watch(func() { notified <- struct{}{} })
				if err != nil {
					t.Fatal(err)
				}
				defer stop()
				l.sh(l.host, "%s", script)
				select {
				case <-notified:
				case <-time.After(testTimeout):
					t.Fatal("Watch did not report the change")
				}
				for range 2 { // the second time there must be nothing left to do
					kernel, err := l.table.Read(context.Background())
					if err != nil {
						t.Fatal(err)
					}
					l.change(l.plan.Repair(kernel))
				}
				kernel, err := l.table.Read(context.Background())
				if err != nil {
					t.Fatal(err)
				}
				if c := l.plan.Repair(kernel); !c.Empty() {
					t.Errorf("still to repair: chains %v, maps %v, elements %v", c.Chains, c.Stores, c.Elements)
				}
				if server, _ := l.connect(l.pods["10.64.0.9"], serviceIP+":80"); server != "10.64.0.2" {
					t.Errorf("answered by %s, want 10.64.0.2", server)
				}
			})
		}
	})
}
