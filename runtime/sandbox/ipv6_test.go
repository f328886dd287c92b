//go:build integration

package sandbox_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mdlayher/ndp"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/sandbox"
	"github.com/troupe-sh/troupe/test/lab"
)

// startNode (podnetwork_test.go) returns a store of pod sandboxes in the test's network namespace. expectResponse
// connects from a pod, or from the host for "", and the servers respond with "NAME to CLIENT-IP". 116 is Troupe's
// routing table and route protocol. ipv4Network has the pod CIDR 10.77.0.0/24. dualNetwork adds fd77:1::/64, out of the
// cluster's fd77:1::/56, and the Service range fd77:2::/112. In each pod CIDR, the host has address 1 and the first pod
// gets 2. spec("a") has the hostname host-a. n.restart restarts the agent with n.network.

// Other releases read this file, so IPv6 and CNI must add no fields on a node that uses neither. The only link is the
// pod's veth.
func TestAnIPv4RecordKeepsItsFormat(t *testing.T) {
	n := startNode(t, ipv4Network)
	sp := spec("a")
	sp.Annotations = map[string]string{"a": "b"}
	n.run(sp)
	const want = `{"Spec":{"ID":"a","Pod":{"Namespace":"default","Name":"a","UID":"a"},"Hostname":"host-a","Domain":"","HostNetwork":false,` +
		`"HostIPC":false,"HostPID":false,"SharePID":false,"DNS":{"Servers":null,"Searches":null,"Options":null},"Hosts":null,"Sysctls":null,` +
		`"HostPorts":null,"Resources":{"CPUShares":0,"CPUQuota":0,"CPUPeriod":0,"Memory":0,"MemoryReserved":0,"PIDs":0,"OOMScoreAdj":0,` +
		`"HugePages":null},"QOS":"Burstable","RuntimeClass":""},"Addr":"10.77.0.2"}`
	if got := n.read("data/pods/a/sandbox.json"); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if created := n.glob("data/cni", "netns"); len(created) > 0 || len(links(t)) != 1 {
		t.Errorf("an IPv4 node without plugins has %v and the links %v", created, links(t))
	}
}

func TestRunningPodsGetIPv6(t *testing.T) {
	n := startNode(t, ipv4Network)
	sp := spec("a")
	sp.HostPorts = []container.HostPort{{Protocol: "TCP", HostPort: 8080, ContainerPort: 80}}
	before := n.run(sp)
	listen(t, n.Paths(sp), ":80", "a")
	hosts, err := os.OpenFile(n.Paths(sp).Hosts, os.O_RDWR|os.O_APPEND, 0) // as a container has it
	must.Succeed(t, err)
	defer hosts.Close()
	_, err = hosts.WriteString("192.0.2.9 own")
	must.Succeed(t, err)

	n.network = dualNetwork
	n.restart()
	if sb := n.onlySandbox(); !sb.Ready || !sb.LacksIPv6 || sb.Addr6.IsValid() || strings.Contains(n.exec("a", "ip", "-6", "addr"), "fd77") {
		t.Fatalf("Configure alone must not add the address: %+v", sb)
	}
	want := netip.MustParseAddr("fd77:1::2")
	for range 2 {
		if sb, err := n.AddIPv6(t.Context(), "a"); err != nil || sb.Addr != before.Addr || sb.Addr6 != want || sb.LacksIPv6 {
			t.Fatalf("got %+v, %v; want IPv6 added and IPv4 unchanged", sb, err)
		}
	}
	n.expectResponse("", want, 80, "a to fd77:1::1")
	n.expectResponse("", n.hostAddr(want), 8080, "a to ")
	n.expectResponse("", before.Addr, 80, "a to 10.77.0.1")
	text := make([]byte, 1000)
	size, _ := hosts.ReadAt(text, 0)
	if !strings.HasSuffix(string(text[:size]), "10.77.0.2\thost-a\n192.0.2.9 own\nfd77:1::2\thost-a\n") {
		t.Errorf("/etc/hosts:\n%s", text[:size])
	}

	n.network = ipv4Network
	n.restart()
	if sb := n.run(sp); sb.Addr6 != want {
		t.Errorf("a Configure without IPv6 removed the address: %+v", sb)
	}
	n.expectResponse("", want, 80, "a to fd77:1::1")
	if _, err := n.AddIPv6(t.Context(), "unknown"); !errors.Is(err, container.ErrNotReady) {
		t.Errorf("an unknown sandbox: %v", err)
	}
}

// n.onlySandbox lists the sandboxes, which also repairs the host's network. The link troupe.host carries the host's own
// IPv6 address and routes.
func TestIPv6IsRestoredAndRemoved(t *testing.T) {
	n := startNode(t, dualNetwork)
	sb := n.run(spec("a"))
	if addrs := n.exec("a", "ip", "-6", "addr", "show", "scope", "global"); strings.Contains(addrs, "tentative") || !strings.Contains(addrs, "fd77:1::2/128") {
		t.Errorf("the address is not usable yet: %s", addrs)
	}
	listen(t, n.Paths(spec("a")), ":80", "a")
	for _, damage := range []string{"ip -6 route flush proto 116", "ip -6 route flush table 116", "ip -6 rule del table 116", "ip link del troupe.host", "ip link set troupe.host down"} {
		command(t, "sh", "-c", damage)
		if !n.onlySandbox().Ready {
			t.Errorf("not ready after %s", damage)
		}
		n.expectResponse("", sb.Addr6, 80, "a to fd77:1::1")
		if route := command(t, "ip", "-6", "route", "get", "fd77:2::5"); !strings.Contains(route, "src fd77:1::1") {
			t.Errorf("after %s: %s", damage, route)
		}
	}
	for _, unused := range []string{"[fd77:1:0:9::9]:80", "[fd77:2::5]:80"} {
		if err := inSandbox(t, n.Paths(spec("a")), func() error { _, err := dial(unused); return err }); !errors.Is(err, unix.ENETUNREACH) && !errors.Is(err, unix.EHOSTUNREACH) {
			t.Errorf("%s: %v, want unreachable", unused, err)
		}
	}
	n.StopRepairs()
	must.Succeed(t, n.Remove(t.Context(), "a"), sandbox.Teardown())
	if left := command(t, "sh", "-c", "ip -6 route show table all; ip -6 rule; ip addr"); strings.Contains(left, "fd77") || strings.Contains(left, "troupe") {
		t.Errorf("left over:\n%s", left)
	}
}

func TestANewMTUAppliesToBothFamilies(t *testing.T) {
	n := startNode(t, dualNetwork)
	n.run(spec("a"))
	n.network.MTU = 1400
	must.Succeed(t, n.Configure(t.Context(), n.network))
	for _, family := range []string{"-4", "-6"} {
		if route := n.exec("a", "ip", family, "route", "show", "default"); !strings.Contains(route, "mtu 1400") {
			t.Errorf("%s: the default route lacks MTU 1400: %s", family, route)
		}
	}
}

// A new pod's routes have the flag "linkdown" until the kernel has noticed the link's carrier.
func TestANewMTUAppliesToALinkWithoutCarrier(t *testing.T) {
	n := startNode(t, ipv4Network)
	n.run(spec("a"))
	command(t, "ip", "link", "set", links(t)[0], "down")
	n.exec("a", "timeout", "30", "sh", "-c", "until ip route show default | grep -q linkdown; do sleep 0.05; done")
	n.network.MTU = 1400
	must.Succeed(t, n.Configure(t.Context(), n.network))
	if route := n.exec("a", "ip", "route", "show", "default"); !strings.Contains(route, "mtu 1400") {
		t.Errorf("the default route lacks MTU 1400: %s", route)
	}
}

func TestAPodCanDisableIPv6(t *testing.T) {
	n := startNode(t, dualNetwork)
	sp := spec("a")
	sp.Sysctls = map[string]string{"net.ipv6.conf.all.disable_ipv6": "1"}
	sb := n.run(sp)
	listen(t, n.Paths(sp), "0.0.0.0:80", "a")
	n.expectResponse("", sb.Addr, 80, "a to ")
}

// advertise sends a router advertisement for a prefix from a link of the thread's network namespace.
func advertise(link, prefix string) error {
	ifi, err := net.InterfaceByName(link)
	if err != nil {
		return err
	}
	conn, _, err := ndp.Listen(ifi, ndp.LinkLocal)
	if err != nil {
		return err
	}
	defer conn.Close()
	return conn.WriteTo(&ndp.RouterAdvertisement{RouterLifetime: time.Hour, Options: []ndp.Option{&ndp.PrefixInformation{
		Prefix: netip.MustParseAddr(prefix), PrefixLength: 64, OnLink: true, AutonomousAddressConfiguration: true,
		ValidLifetime: time.Hour, PreferredLifetime: time.Hour,
	}}}, nil, netip.IPv6LinkLocalAllNodes())
}

// With forwarding on, Linux ignores router advertisements unless accept_ra is 2. The host must keep accepting them
// from its uplink, but never from a pod.
func TestTheHostKeepsItsRouterAndIgnoresPods(t *testing.T) {
	command(t, "sh", "-ec", "cd /proc/sys/net/ipv6/conf; echo 0 >all/forwarding; echo 1 >default/accept_ra")
	n := startNode(t, ipv4Network)
	n.run(spec("router")) // only for its namespace
	command(t, "ip", "link", "add", "uplink", "type", "veth", "peer", "name", "lan", "netns", n.Paths(spec("router")).Net)
	command(t, "ip", "link", "set", "uplink", "up")
	defer command(t, "ip", "link", "del", "uplink")
	n.exec("router", "ip", "link", "set", "lan", "up")
	learn := func(prefix string) {
		t.Helper()
		lab.Eventually(t, waitLimit, "the host gets an address in "+prefix, func() error {
			if err := inSandbox(t, n.Paths(spec("router")), func() error { return advertise("lan", prefix+":") }); err != nil {
				return err
			}
			if addrs := command(t, "ip", "-6", "addr", "show", "uplink"); !strings.Contains(addrs, prefix) {
				return fmt.Errorf("addresses: %s", addrs)
			}
			return nil
		})
	}
	learn("2001:db8:1:")

	n.network = dualNetwork
	n.restart()
	if routes := command(t, "ip", "-6", "route", "show", "default"); !strings.Contains(routes, "dev uplink proto ra") {
		t.Errorf("forwarding removed the default route: %q", routes)
	}
	learn("2001:db8:2:")
	if got := command(t, "cat", "/proc/sys/net/ipv6/conf/all/forwarding", "/proc/sys/net/ipv6/conf/default/accept_ra"); got != "1\n2\n" {
		t.Errorf("forwarding and the default accept_ra: %q", got)
	}

	n.run(spec("new"))
	_, err := n.AddIPv6(t.Context(), "router")
	must.Succeed(t, err)
	host, err := net.Listen("tcp", ":90")
	must.Succeed(t, err)
	serve(t, host, "host")
	for _, id := range []string{"new", "router"} {
		lab.Eventually(t, waitLimit, "a pod sends an advertisement", func() error {
			return inSandbox(t, n.Paths(spec(id)), func() error { return advertise("eth0", "2001:db8:3::") })
		})
		n.expectResponse(id, netip.MustParseAddr("fd77:1::1"), 90, "host") // the advertisement has arrived by then
	}
	if routes := command(t, "ip", "-6", "route"); strings.Contains(routes, "2001:db8:3:") || strings.Count(routes, "default") != 1 {
		t.Errorf("the host accepted a pod as its router:\n%s", routes)
	}
}

// Another program overwrites the link's sysctls, and listing the sandboxes restores them. rp_filter must be strict
// (1), except for a pod that is exempt from the source check, where it must be off (0) or loose (2).
func TestTheSourceChecksOfAPodLinkAreRestored(t *testing.T) {
	n := startNode(t, ipv4Network)
	n.run(spec("a"))
	link := sandbox.HostLink("a")
	acceptRA, rpFilter := "/proc/sys/net/ipv6/conf/"+link+"/accept_ra", "/proc/sys/net/ipv4/conf/"+link+"/rp_filter"
	expect := func(when, want string) {
		if got := command(t, "cat", acceptRA, rpFilter); got != want {
			t.Errorf("%s: accept_ra and rp_filter are %q, want %q", when, got, want)
		}
	}
	expect("at first", "0\n1\n")
	const exempt = container.ExemptLinkGroup
	for _, c := range []struct{ group, written, want int }{{0, 0, 1}, {0, 2, 1}, {exempt, 0, 0}, {exempt, 1, 2}} {
		command(t, "sh", "-ec", fmt.Sprintf("ip link set %s group %d; echo 2 >%s; echo %d >%s", link, c.group, acceptRA, c.written, rpFilter))
		n.onlySandbox()
		expect(fmt.Sprintf("%+v", c), fmt.Sprintf("0\n%d\n", c.want))
	}
}
