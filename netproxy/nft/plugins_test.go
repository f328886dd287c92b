//go:build integration

package nft_test

import (
	"fmt"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/addrtest"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/podlink"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/container"
)

// A lab (forward_test.go) is a node with pods and an external host, in network namespaces. expectServer takes the
// client, the target, the expected server and the source address that it must see. otherPod is on another node, which
// this node reaches from 198.51.100.1. serve starts a server on port 8080 that responds with its own IP. The rules
// forward the cluster DNS address, dnsIP:53, to that port.

const bridgeIP = "10.64.5.1"

// filterBridges turns on br_netfilter as the agent does. Distributions build it as a module.
func (l *lab) filterBridges() {
	l.t.Helper()
	var err error
	inNamespace(l.t, l.host, func() { err = podlink.FilterBridges([]clusternet.Family{clusternet.IPv4, clusternet.IPv6}) })
	if err != nil {
		l.t.Fatal(err)
	}
}

// newBridgeLab is a lab whose pods are on a Linux bridge, as the bridge plugin attaches them.
func newBridgeLab(t *testing.T, f addrtest.Family, pods ...string) *lab {
	l := newLabOf(t, f)
	l.filterBridges()
	l.sh(l.host, `ip link add cni0 address 02:00:00:00:00:01 up type bridge
		ip addr add %s/24 dev cni0
		ip route replace 10.96.0.0/16 via %s src %s table 116`, bridgeIP, outsideIP, nodeIP)
	for i, p := range pods {
		ns, link := l.newNS(), fmt.Sprint("veth", i)
		l.join(ns, link)
		l.sh(l.host, "ip link set %[1]s master cni0; ip link set %[1]s type bridge_slave hairpin on", link)
		l.sh(ns, "ip addr add %s/24 dev eth0; ip route add default via %s", p, bridgeIP)
		l.pods[p] = ns
	}
	env := l.env()
	if env.CNI = true; f == addrtest.IPv4 {
		l.sh(l.host, "ip addr add %s/32 dev lo scope host", dnsIP)
		env.DNS, env.Localhost = netip.MustParseAddrPort(dnsIP+":8080"), true
	}
	l.plan = ruleset.NewPlan(env, l.read())
	l.repair()
	l.servePods()
	return l
}

// Connections from the node, and from a pod to itself, are masqueraded to the address of the outgoing link.
// OutsideLocal is the external traffic policy Local, which keeps the client's address. No Service has 10.96.0.22.
func TestServicesOnABridge(t *testing.T) {
	addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
		const server, client = "10.64.5.2", "10.64.5.3"
		l := newBridgeLab(t, f, server, client)
		l.serve(l.others, otherPod)
		l.setService("web", func(p *ruleset.Port) { withFrontend(serviceIP, 80)(p); withNodePort(30080, ruleset.OutsideLocal)(p) }, server)
		l.setService("remote", withFrontend("10.96.0.21", 80), otherPod)
		l.expectServer(l.pods[client], serviceIP+":80", server, client)
		l.expectServer(l.pods[server], serviceIP+":80", server, bridgeIP)
		l.expectServer(l.host, serviceIP+":80", server, bridgeIP)
		l.expectServer(l.outside, nodeIP+":30080", server, outsideIP)
		l.expectServer(l.pods[client], "10.96.0.21:80", otherPod, client)
		l.expectServer(l.host, "10.96.0.21:80", otherPod, "198.51.100.1")
		l.expectRefused(l.pods[client], "10.96.0.22:80")
		l.sh(l.host, "nft list ruleset")
	})
}

// Cluster DNS works, and so do node ports and host ports at 127.0.0.1. Host ports need route_localnet on the bridge,
// which must not expose the host's loopback services to pods.
func TestLoopbackOnABridge(t *testing.T) {
	const server, client = "10.64.5.2", "10.64.5.3"
	l := newBridgeLab(t, addrtest.IPv4, server, client)
	l.serve(l.host, dnsIP)
	l.expectServer(l.pods[client], dnsIP+":53", dnsIP, client)
	l.expectServer(l.host, dnsIP+":53", dnsIP, dnsIP)
	l.setService("web", func(p *ruleset.Port) {
		p.Fronts = []ruleset.Front{{Addr: ruleset.Localhost, Port: 30080, Way: ruleset.Outside}}
	}, server)
	l.expectServer(l.host, "127.0.0.1:30080", server, bridgeIP)

	l.sh(l.host, "echo 1 > /proc/sys/net/ipv4/conf/cni0/route_localnet")
	l.publishPod(nft.NewHostPorts(int(l.host)), container.Published{
		Pod: "a", Addr: netip.MustParseAddr(server), CNI: true, Ports: []container.HostPort{{HostPort: 81, ContainerPort: 8080}},
	})
	l.expectServer(l.host, "127.0.0.1:81", server, bridgeIP)

	l.respond(l.host, "127.0.0.1:9000", "private")
	expectResponse(t, "the host", l.sender(l.host, "127.0.0.1:9000"), "private")
	l.sh(l.pods[client], "ip addr del 127.0.0.1/8 dev lo; echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet")
	if l.responds(client, "127.0.0.1:9000", 300*time.Millisecond) {
		t.Error("a pod reaches the host's loopback service")
	}
	l.sh(l.host, "nft flush chain ip troupe loopback-prerouting")
	if !l.responds(client, "127.0.0.1:9000", testTimeout) {
		t.Error("the pod's datagram is lost even without the rule, so this test proves nothing")
	}
}

// responds reports whether a pod's datagram gets a response in time.
func (l *lab) responds(pod, to string, wait time.Duration) bool {
	c, err := l.dial(l.pods[pod], "udp4", to)
	if err != nil {
		l.t.Fatal(err)
	}
	_ = c.SetDeadline(time.Now().Add(wait))
	_, _ = c.Write([]byte("?"))
	if _, err = c.Read(make([]byte, 100)); err != nil && !os.IsTimeout(err) {
		l.t.Fatal(err)
	}
	return err == nil
}

// The other table acts like kube-proxy in its nftables mode: it forwards its Services, and drops new
// connections to the rest of the Service range. With OtherProxy, Troupe must remove its own Service, "earlier", and
// still serve DNS in that range.
func TestClusterDNSBesideAnotherProxy(t *testing.T) {
	const server, client = "10.64.0.2", "10.64.0.9"
	l := newLocalLab(t, server, client)
	l.setService("earlier", withFrontend(serviceIP, 80), client)
	l.sh(l.host, `nft 'table ip other {
		chain forwarding { ip daddr %s tcp dport 80 dnat to %s:8080; }
		chain check { ct state new ip daddr 10.96.0.0/16 drop; }
		chain nat-prerouting { type nat hook prerouting priority -100; jump forwarding; }
		chain nat-output { type nat hook output priority -100; jump forwarding; }
		chain filter-forward { type filter hook forward priority 0; jump check; }
		chain filter-output { type filter hook output priority 0; jump check; }
	}'`, serviceIP, server)
	env := labEnv
	env.DNS, env.Localhost, env.OtherProxy = netip.MustParseAddrPort(dnsIP+":8080"), true, true
	l.plan = ruleset.NewPlan(env, l.read())
	l.repair()
	l.expectServer(l.pods[client], serviceIP+":80", server, client)
	l.expectServer(l.host, serviceIP+":80", server, gatewayIP)
	l.expectServer(l.pods[client], dnsIP+":53", dnsIP, client)
	l.expectServer(l.host, dnsIP+":53", dnsIP, dnsIP)
	for range 2 {
		expectResponse(t, "a pod", l.sender(l.pods[client], dnsIP+":53"), dnsIP)
		expectResponse(t, "the host", l.sender(l.host, dnsIP+":53"), dnsIP)
	}
	if c := l.plan.Repair(l.read()); !c.Empty() {
		t.Errorf("the kernel's table differs from the plan: %+v", c)
	}
}
