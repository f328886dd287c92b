//go:build integration

package nft_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"github.com/troupe-sh/troupe/netproxy/addrtest"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/netproxy/policyset"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/test/lab/hostsoftware"
)

// These tests add other programs' firewall rules to a lab (forward_test.go), which is a node with pods in network
// namespaces. expectServer takes the client, the target, the expected server and the source address that it must see.
// In a newLocalLab (local_test.go), the rules forward dnsIP:53 to a server on the node's port 8080, which responds with
// dnsIP. otherPod is on another node, and gatewayIP is this node's address in its pod CIDR. repair writes l.plan to the
// kernel.

func (l *lab) install(p hostsoftware.Program, services ...hostsoftware.Service) {
	h := hostsoftware.Namespace{T: l.t, Handle: l.host}
	setup := hostsoftware.Setup{
		LAN:       []netip.Prefix{netip.MustParsePrefix(l.family.Text(nodeIP + "/24"))},
		PodRanges: []netip.Prefix{l.env().ClusterCIDR}, ServiceRanges: []netip.Prefix{l.env().ServiceCIDR}, Services: services,
	}
	p.Install(h, setup)
	l.t.Cleanup(func() { p.Remove(h, setup) })
}

func (l *lab) expectClusterDNS(pod string) {
	l.t.Helper()
	for client, from := range map[string]netns.NsHandle{pod: l.pods[pod], dnsIP: l.host} {
		l.expectServer(from, dnsIP+":53", dnsIP, client)
		send := l.sender(from, dnsIP+":53")
		if first, second := send(), send(); first != dnsIP || second != dnsIP {
			l.t.Errorf("%s over UDP: got %q and %q", client, first, second)
		}
	}
}

// A container that publishes port 53 captures it on all local addresses, which include the cluster DNS address.
// Troupe's rules must win, whichever were written first.
func TestClusterDNSBesideAPublishedPort53(t *testing.T) {
	const pod = "10.64.0.9"
	for _, p := range []hostsoftware.Program{hostsoftware.Docker, hostsoftware.Portmap} {
		t.Run(p.Name, func(t *testing.T) {
			t.Parallel()
			l := newLocalLab(t, pod)
			l.install(p)
			l.expectClusterDNS(pod)

			// Now the program is first, and has translated a client's flow.
			l.sh(l.host, "nft delete table ip troupe")
			early, err := l.dial(l.host, "udp4", dnsIP+":53")
			if err != nil {
				t.Fatal(err)
			}
			_, _ = early.Write([]byte("?"))
			l.repair()
			l.expectClusterDNS(pod)
			_ = early.SetDeadline(time.Now().Add(testTimeout))
			_, _ = early.Write([]byte("?"))
			if _, err := early.Read(make([]byte, 100)); err != nil {
				t.Errorf("the client that keeps its socket: %v", err)
			}
		})
	}
}

// Like Calico, the rules apply a pod's egress policy in the chain INPUT. The policy allows only port 53, so DNS works
// only while OtherPolicies makes queries pass that chain with their original port. OtherProxy means that another
// program forwards Services.
func TestAPluginsEgressPolicySeesDNSAtPort53(t *testing.T) {
	const allowed, denied = "10.64.0.2", "10.64.0.3"
	l := newLocalLab(t, allowed, denied)
	l.respond(l.host, "0.0.0.0:53", "other")
	l.sh(l.host, `for protocol in udp tcp; do iptables -A INPUT -s %s -d %s -p $protocol --dport 53 -j ACCEPT; done
		iptables -A INPUT -s 10.64.0.0/24 -j DROP`, allowed, dnsIP)
	for _, otherProxy := range []bool{false, true} {
		env := labEnv
		env.DNS, env.Localhost = netip.MustParseAddrPort(dnsIP+":8080"), true
		env.OtherPolicies, env.OtherProxy = true, otherProxy
		l.plan = ruleset.NewPlan(env, l.read())
		l.repair()
		l.expectClusterDNS(allowed)
		if c := l.plan.Repair(l.read()); !c.Empty() {
			t.Errorf("the kernel's table differs from the plan: %+v", c)
		}
	}
	for _, standard := range []bool{false, true} { // as after restores of snapshots
		if err := nft.New(int(l.host)).Change(t.Context(), l.plan.SetOtherPolicies(standard)); err != nil {
			t.Fatal(err)
		}
		if standard {
			l.expectClusterDNS(allowed)
		} else if l.responds(allowed, dnsIP+":53", 100*time.Millisecond) {
			t.Error("the policy still sees port 53")
		}
	}
	expectResponse(t, "the host's resolver", l.sender(l.outside, nodeIP+":53"), "other")
	if l.responds(denied, dnsIP+":53", 100*time.Millisecond) {
		t.Error("a pod bypasses the plugin's policy")
	}
}

// The ingress proxy connects from gatewayIP, and NetworkPolicies recognize it by that. Clients that kube-proxy
// masquerades into the tunnel must therefore get the pod CIDR's network address instead.
func TestKubeProxysClientsDoNotGetTheIngressAddress(t *testing.T) {
	const pod, networkAddress = "10.64.0.2", "10.64.0.0"
	for _, p := range []hostsoftware.Program{hostsoftware.KubeProxyIPTables, hostsoftware.KubeProxyNFTables} {
		t.Run(p.Name, func(t *testing.T) {
			t.Parallel()
			addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
				l := newLabOf(t, f, pod)
				l.sh(l.host, `ip link set oth down; ip link set oth name %[1]s; ip link set %[1]s up
					ip addr replace 198.51.100.1/24 dev %[1]s; ip route replace 10.64.1.0/24 via 198.51.100.2 src %s`, pathset.TunnelName, gatewayIP)
				l.serve(l.others, otherPod)
				env := l.env()
				env.OtherProxy = true
				l.plan = ruleset.NewPlan(env, l.read())
				l.repair()
				rules := &policyset.Rules{ProxyCIDR: f.Prefix(netip.MustParsePrefix(networkAddress + "/24"))}
				if err := nft.NewFilterOf(int(l.host), f.Family()).Change(t.Context(), nil, rules); err != nil {
					t.Fatal(err)
				}
				l.install(p, hostsoftware.Service{
					Protocol: "tcp", NodePort: 30080,
					ClusterIP: netip.MustParseAddrPort(f.Text(serviceIP + ":80")), Endpoint: netip.MustParseAddrPort(f.Text(otherPod + ":8080")),
				})
				l.sh(l.host, "nft 'table inet marks { chain last { type filter hook postrouting priority 200; mark != 0 drop; }; }'")
				l.expectServer(l.outside, nodeIP+":30080", otherPod, networkAddress)
				l.expectServer(l.outside, serviceIP+":80", otherPod, networkAddress)
				l.expectServer(l.pods[pod], nodeIP+":30080", otherPod, networkAddress)
				l.expectServer(l.pods[pod], serviceIP+":80", otherPod, pod)
				l.expectServer(l.host, otherPod+":8080", otherPod, gatewayIP)
			})
		})
	}
}
