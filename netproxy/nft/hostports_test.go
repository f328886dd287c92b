//go:build integration

package nft_test

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/suite"
	"github.com/troupe-sh/troupe/runtime/container"
)

// published is a pod with one host port. HostPorts.Lead writes a pod's rules, and removes them if it has no ports.
var published = container.Published{
	Pod: "a", Addr: netip.MustParseAddr("10.77.0.2"), DNS: netip.MustParseAddr("10.96.0.10"),
	Ports: []container.HostPort{{Protocol: "TCP", HostPort: 8080, ContainerPort: 80}},
}

// An agent adopts the previous agent's rules, which it recognizes only by their tags.
func TestHostPortsOfAnEarlierAgentStay(t *testing.T) {
	ns := suite.NewNS(t)
	run := func(command string) string {
		t.Helper()
		out, err := runIn(ns, "nft", "-a", command)
		if err != nil {
			t.Fatalf("%s: %v: %s", command, err, out)
		}
		return string(out)
	}
	run(`table ip troupe-hostports {
		chain ports {}
		chain hairpin {}
		chain prerouting { type nat hook prerouting priority dstnat; }
		chain output { type nat hook output priority -100; }
		chain postrouting { type nat hook postrouting priority srcnat; }
	}`)
	conn, err := nftables.New(nftables.WithNetNSFd(int(ns)))
	if err != nil {
		t.Fatal(err)
	}
	// The tags of the rules for published and of the shared rules. Counters stand in for their content. A pod's tag is
	// its name and a hash, and the shared rules' tag is the cluster DNS address.
	const rule, base = "a d8b917d392f55607", "10.96.0.10"
	table := &nftables.Table{Family: nftables.TableFamilyIPv4, Name: "troupe-hostports"}
	for _, r := range [][2]string{
		{"prerouting", base}, {"output", base}, {"postrouting", base}, {"postrouting", base}, {"ports", rule}, {"hairpin", rule},
	} {
		conn.AddRule(&nftables.Rule{
			Table: table, Chain: &nftables.Chain{Table: table, Name: r[0]}, UserData: []byte(r[1]), Exprs: []expr.Any{&expr.Counter{}},
		})
	}
	if err := conn.Flush(); err != nil {
		t.Fatal(err)
	}
	show := func() string { return run("list ruleset") }
	before := show()
	h := nft.NewHostPorts(int(ns))
	publish := func(p container.Published) {
		t.Helper()
		if err := h.Lead(p); err != nil {
			t.Fatal(err)
		}
	}
	publish(published)
	if after := show(); after != before {
		t.Errorf("the rules changed; before:\n%safter:\n%s", before, after)
	}
	other := published
	other.Pod, other.Addr = "b", netip.MustParseAddr("10.77.0.3")
	publish(other)
	publish(container.Published{Pod: "a", DNS: published.DNS})
	if left := show(); strings.Contains(left, "counter") || !strings.Contains(left, "dnat to 10.77.0.3:80") {
		t.Errorf("want only the rules of pod b, got:\n%s", left)
	}
	publish(container.Published{Pod: "b", DNS: published.DNS})
	if left := show(); left != "" {
		t.Errorf("rules remain after the last pod was removed:\n%s", left)
	}
}

// ICMP has no ports, and an IPv6 host IP cannot lead to a pod that has only IPv4.
func TestInvalidHostPortsAreRejected(t *testing.T) {
	h := nft.NewHostPorts(int(suite.NewNS(t)))
	for _, port := range []container.HostPort{{Protocol: "ICMP"}, {HostIP: netip.MustParseAddr("::1")}, {HostIP: netip.MustParseAddr("fd00::1")}} {
		p := published
		p.Ports = []container.HostPort{port}
		if err := h.Lead(p); !errors.Is(err, container.ErrInvalid) {
			t.Errorf("%+v: got %v, want %v", port, err, container.ErrInvalid)
		}
	}
}

// For example, the WireGuard mesh is turned on while a pod has its UDP port. The pod keeps its other host ports.
func TestARunningPodLosesAPortWhileTheClusterUsesIt(t *testing.T) {
	ns := suite.NewNS(t)
	h, pod := nft.NewHostPorts(int(ns)), published
	pod.Ports = []container.HostPort{published.Ports[0], {Protocol: "UDP", HostPort: 51820, ContainerPort: 51820}}
	for _, used := range []bool{false, true, false} {
		h.Reserve(func(p container.HostPort) bool { return used && p.HostPort == 51820 })
		if err := h.Lead(pod); err != nil {
			t.Fatal(err)
		}
		rules, err := runIn(ns, "nft", "list ruleset")
		if err != nil || strings.Contains(string(rules), "dport 51820") == used || !strings.Contains(string(rules), "dport 8080") {
			t.Errorf("the cluster uses the port: %t; got %v:\n%s", used, err, rules)
		}
		if got := h.Withheld(); (got[pod.Pod] == pod.Ports[1]) != used {
			t.Errorf("the cluster uses the port: %t; withheld are %v", used, got)
		}
	}
}
