//go:build integration

package nft_test

import (
	"fmt"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// UDP port 8472 is the nodes' VXLAN tunnel. A pod or a Service's client that reached it could inject packets with any
// source address. The guard exists only in a multi-node cluster, which Env.Agents indicates. The lab (forward_test.go)
// is a node, l.host, with the address nodeIP and with gatewayIP in its pod CIDR. l.outside acts as another node or an
// external client. l.others has 198.51.100.2 and the pod otherPod.
func TestOnlyHostsReachTheTunnelPort(t *testing.T) {
	const sender, receiver, forged = "10.64.0.2", "10.64.0.3", "203.0.113.9"
	l := newLab(t, sender, receiver)
	pod := l.pods[sender]
	l.sh(pod, "ip addr add %s/32 dev lo", forged)
	l.sh(l.host, "for f in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$f; done")
	cases := []struct {
		name           string
		from, to       netns.NsHandle
		source, target string
		allowed        bool
	}{
		{"a pod to its node", pod, l.host, sender, nodeIP + ":8472", false},
		{"a pod to its gateway", pod, l.host, sender, gatewayIP + ":8472", false},
		{"a pod with a forged source", pod, l.host, forged, nodeIP + ":8472", false},
		{"a pod to another node", pod, l.outside, sender, outsideIP + ":8472", false},
		{"a pod through a Service", pod, l.host, sender, serviceIP + ":53", false},
		{"another node's pod", l.others, l.host, otherPod, nodeIP + ":8472", false},
		{"a client through a node port", l.outside, l.host, outsideIP, nodeIP + ":30053", false},
		{"a masqueraded client to the gateway", l.others, l.host, "198.51.100.2", gatewayIP + ":8472", false},
		{"another node", l.outside, l.host, outsideIP, nodeIP + ":8472", true},
		{"this node", l.host, l.outside, nodeIP, outsideIP + ":8472", true},
		{"a pod to a pod", pod, l.pods[receiver], sender, receiver + ":8472", true},
	}
	for _, multiNode := range []bool{false, true} { // the first round proves that every path works without the guard
		env := l.env()
		if multiNode {
			env.Agents = api.AgentPorts(nodeIP + ":7420")
		}
		l.plan = ruleset.NewPlan(env, l.read())
		l.repair()
		// This Service's endpoint is the node's tunnel port.
		l.setService("tunnel", func(p *ruleset.Port) {
			p.Proto, p.Any[0].Port = ruleset.UDP, api.TunnelPort
			withFrontend(serviceIP, 53)(p)
			withNodePort(30053, ruleset.Outside)(p)
		}, nodeIP)
		for _, c := range cases {
			want := c.allowed || !multiNode
			if got := l.reachesTunnelPort(c.from, c.to, c.source, c.target, want); got != want {
				t.Errorf("%s, multi-node %t: delivered is %t, want %t", c.name, multiNode, got, want)
			}
		}
	}
}

// reachesTunnelPort sends one datagram, and reports whether it arrives at the tunnel's port in the
// namespace to. It waits only briefly for a datagram that is not expected.
func (l *lab) reachesTunnelPort(from, to netns.NsHandle, source, target string, expected bool) bool {
	l.t.Helper()
	listen := func(ns netns.NsHandle, address *net.UDPAddr) (socket *net.UDPConn) {
		var err error
		if inNamespace(l.t, ns, func() { socket, err = net.ListenUDP("udp4", address) }); err != nil {
			l.t.Fatal(err)
		}
		return socket
	}
	server := listen(to, &net.UDPAddr{Port: api.TunnelPort})
	defer server.Close()
	client := listen(from, &net.UDPAddr{IP: net.ParseIP(source)})
	defer client.Close()
	if _, err := client.WriteToUDPAddrPort([]byte("x"), netip.MustParseAddrPort(target)); err != nil {
		l.t.Fatal(err)
	}
	timeout := 200 * time.Millisecond
	if expected {
		timeout = testTimeout
	}
	_ = server.SetDeadline(time.Now().Add(timeout))
	_, err := server.Read(make([]byte, 1))
	return err == nil
}

// Replies to such a client go to port 8472 too, and the guard must not drop them.
func TestAClientWithTheTunnelsSourcePortGetsReplies(t *testing.T) {
	const server = "10.64.0.2"
	l := newLab(t, server)
	l.servePods()
	env := l.env()
	env.Agents = api.AgentPorts(nodeIP + ":7420")
	l.plan = ruleset.NewPlan(env, l.read())
	l.repair()
	for nodePort, way := range map[uint16]ruleset.Way{30053: ruleset.Outside, 30054: ruleset.OutsideLocal} {
		l.setService(fmt.Sprint(nodePort), func(p *ruleset.Port) { p.Proto = ruleset.UDP; withNodePort(nodePort, way)(p) }, server)
		inNamespace(t, l.outside, func() {
			c, err := net.DialUDP("udp4", &net.UDPAddr{Port: api.TunnelPort}, &net.UDPAddr{IP: net.ParseIP(nodeIP), Port: int(nodePort)})
			if err != nil {
				t.Error(err)
				return
			}
			defer c.Close()
			_ = c.SetDeadline(time.Now().Add(testTimeout))
			if _, err = c.Write([]byte("?")); err == nil {
				_, err = c.Read(make([]byte, 100))
			}
			if err != nil {
				t.Errorf("no reply from node port %d: %v", nodePort, err)
			}
		})
	}

	// Another program's masquerading can choose the tunnel's port. The guard drops that datagram (to port 80), because
	// replies could later reach the tunnel. Port 81 is the control. The receiver redirects both to port 8472, where
	// reachesTunnelPort listens.
	l.sh(l.host, `nft 'table ip other { chain nat { type nat hook postrouting priority 50; udp dport 80 masquerade to :8472; udp dport 81 masquerade to :8473; }; }'`)
	l.sh(l.outside, `nft 'table ip other { chain nat { type nat hook prerouting priority -100; udp dport 80-81 redirect to :8472; }; }'`)
	for port, want := range map[string]bool{":80": false, ":81": true} {
		if got := l.reachesTunnelPort(l.pods[server], l.outside, server, outsideIP+port, want); got != want {
			t.Errorf("the masqueraded datagram for %s: delivered is %t, want %t", port, got, want)
		}
	}
}
