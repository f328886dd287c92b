//go:build integration

package sandbox_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/sandbox"
	"github.com/troupe-sh/troupe/test/lab"
)

// A Store manages pod sandboxes, and "the host" is the test's own network namespace. From sandbox_test.go: cidr is
// 10.77.0.0/24, spec("a") is a pod with the hostname host-a, and the servers of listen (in a pod) and serve respond
// with "NAME to CLIENT-IP".

const (
	referencePlugins = "/usr/lib/cni" // of the package containernetworking-plugins
	waitLimit        = time.Minute
)

var (
	ipv4Network = container.Network{
		PodCIDR: cidr, ClusterCIDR: netip.MustParsePrefix("10.77.0.0/16"), ServiceCIDR: netip.MustParsePrefix("10.96.0.0/16"),
		DNS: netip.MustParseAddr("10.96.0.10"),
	}
	dualNetwork = func() container.Network {
		n := ipv4Network
		n.PodCIDR6, n.ClusterCIDR6 = netip.MustParsePrefix("fd77:1::/64"), netip.MustParsePrefix("fd77:1::/56")
		n.ServiceCIDR6 = netip.MustParsePrefix("fd77:2::/112")
		return n
	}()
)

// Plugin configurations. $DIR is the node's directory, and the subnets come from the capability ipRanges.
const (
	hostLocal = `"capabilities": {"ipRanges": true}, "ipam": {"type": "host-local", "dataDir": "$DIR/ipam", "routes": [{"dst": "0.0.0.0/0"}]}`
	ptp       = `{"type": "ptp", ` + hostLocal + `}`
	bridge    = `{"type": "bridge", "bridge": "cni0", "isGateway": true, "hairpinMode": true, ` + hostLocal + `}`
	portmap   = `{"type": "portmap", "capabilities": {"portMappings": true}}`
	bandwidth = `{"type": "bandwidth", "capabilities": {"bandwidth": true}}`
)

var dualPTP = strings.Replace(ptp, `"routes": [`, `"routes": [{"dst": "::/0"}, `, 1)

// node is a Store with directories for CNI plugins and their files.
type node struct {
	*sandbox.Store
	t       *testing.T
	dir     string
	config  sandbox.Config
	network container.Network
}

func command(t testing.TB, name string, args ...string) string {
	t.Helper()
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %v: %v: %s", name, args, err, out)
	}
	return string(out)
}

// newNode returns a node that is not started. When the test ends, all sandboxes are removed, and the test
// fails if an address, a record or a namespace is left.
func newNode(t *testing.T, network container.Network) *node {
	n := &node{t: t, config: config(t), network: network}
	n.dir = filepath.Dir(n.config.DataDir)
	n.config.CNI = sandbox.CNI{BinDirs: []string{n.dir + "/bin", referencePlugins}, NetnsDir: n.dir + "/netns", Timeout: waitLimit}
	t.Cleanup(func() {
		all, err := n.List()
		for _, sb := range all {
			err = errors.Join(err, n.Remove(context.Background(), sb.ID))
		}
		n.Close()
		if left := n.leftovers(); err != nil || len(left) > 0 {
			t.Errorf("left over: %v, %v", left, err)
		}
		_ = unix.Unmount(n.config.CNI.NetnsDir, unix.MNT_DETACH)
		_ = netlink.LinkDel(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "cni0"}})
		command(t, "nft", "flush", "ruleset")
		must.Succeed(t, purge(n.config))
	})
	return n
}

// startNode starts a node whose pod network consists of the plugins, or is the built-in one if there are none.
func startNode(t *testing.T, network container.Network, plugins ...string) *node {
	n := newNode(t, network)
	if len(plugins) > 0 {
		n.usePlugins(plugins...)
	}
	n.restart()
	return n
}

func (n *node) usePlugins(plugins ...string) {
	n.config.CNI.ConfDir = n.dir + "/net.d"
	n.write("net.d/10-pods.conflist", n.confList("pods", plugins...))
}

func (n *node) confList(name string, plugins ...string) string {
	return strings.ReplaceAll(fmt.Sprintf(`{"cniVersion": "1.0.0", "name": %q, "plugins": [%s]}`, name, strings.Join(plugins, ", ")), "$DIR", n.dir)
}

func (n *node) write(name, text string) {
	n.t.Helper()
	path := filepath.Join(n.dir, name)
	must.Succeed(n.t, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o755))
}

// read returns the text of a file, or nothing if it does not exist.
func (n *node) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(n.dir, name))
	return string(text)
}

func (n *node) reopen() {
	n.t.Helper()
	if n.Store != nil {
		n.Close()
	}
	var err error
	n.Store, err = sandbox.Open(n.config)
	must.Succeed(n.t, err)
}

// restart simulates an agent restart, with the current n.config and n.network.
func (n *node) restart() {
	n.t.Helper()
	n.reopen()
	must.Succeed(n.t, n.Configure(n.t.Context(), n.network))
}

// reboot removes the namespaces of all sandboxes, and leaves the files on disk.
func (n *node) reboot() {
	n.t.Helper()
	pins, _ := filepath.Glob(n.config.RunDir + "/netns/*/*")
	published, _ := filepath.Glob(n.config.CNI.NetnsDir + "/*")
	for _, path := range append(pins, published...) {
		must.Succeed(n.t, unix.Unmount(path, unix.MNT_DETACH), os.Remove(path))
	}
	n.StopRepairs()
	must.Succeed(n.t, os.RemoveAll(n.config.RunDir), sandbox.Teardown())
	n.waitForLinks(0)
	n.reopen()
}

// podLinks returns the host's ends of the pods' veth pairs.
func (n *node) podLinks() (names []string) {
	for _, name := range links(n.t) {
		if strings.HasPrefix(name, "veth") || strings.HasPrefix(name, container.LinkPrefix) {
			names = append(names, name)
		}
	}
	return names
}

func (n *node) waitForLinks(count int) {
	n.t.Helper()
	lab.Eventually(n.t, waitLimit, "the kernel removes the namespaces", func() error {
		if left := n.podLinks(); len(left) != count {
			return fmt.Errorf("links %v", left)
		}
		return nil
	})
}

func (n *node) glob(patterns ...string) (all []string) {
	for _, pattern := range patterns {
		files, _ := filepath.Glob(filepath.Join(n.dir, pattern))
		all = append(all, files...)
	}
	return all
}

// reserved returns the addresses that host-local has allocated.
func (n *node) reserved() []string { return n.glob("ipam/*/[0-9]*", "ipam/*/fd*") }

func (n *node) leftovers() []string {
	return append(n.reserved(), n.glob("data/cni/*", "netns/*", "run/netns/*")...)
}

func (n *node) run(spec container.SandboxSpec) container.Sandbox {
	n.t.Helper()
	return run(n.t, n.Store, spec)
}

// onlySandbox returns the node's one sandbox. It calls List, which also repairs the host's network.
func (n *node) onlySandbox() container.Sandbox {
	n.t.Helper()
	all, err := n.List()
	if err != nil || len(all) != 1 {
		n.t.Fatalf("sandboxes %+v, %v; want exactly one", all, err)
	}
	return all[0]
}

// exec runs a program in the network namespace of a sandbox.
func (n *node) exec(id string, args ...string) string {
	n.t.Helper()
	return command(n.t, "nsenter", append([]string{"--net=" + n.Paths(spec(id)).Net}, args...)...)
}

// expectResponse connects from a sandbox, or from the host if from is empty, until the response has a prefix.
func (n *node) expectResponse(from string, to netip.Addr, port uint16, prefix string) {
	n.t.Helper()
	target := netip.AddrPortFrom(to, port).String()
	lab.Eventually(n.t, waitLimit, fmt.Sprintf("%q connects to %s", from, target), func() error {
		connect := func() error {
			got, err := dial(target)
			if err == nil && !strings.HasPrefix(got, prefix) {
				err = fmt.Errorf("response %q, want %q", got, prefix)
			}
			return err
		}
		if from == "" {
			return connect()
		}
		return inSandbox(n.t, n.Paths(spec(from)), connect)
	})
}

// addrs returns the addresses of a sandbox, and checks that it has one for each family of the network.
func (n *node) addrs(sb container.Sandbox) []netip.Addr {
	n.t.Helper()
	if !n.network.PodCIDR.Contains(sb.Addr) || n.network.PodCIDR6.IsValid() != n.network.PodCIDR6.Contains(sb.Addr6) || sb.LacksIPv6 {
		n.t.Fatalf("got %+v, want an address in each pod CIDR", sb)
	}
	if sb.Addr6.IsValid() {
		return []netip.Addr{sb.Addr, sb.Addr6}
	}
	return []netip.Addr{sb.Addr}
}

// hostAddr returns the host's address in the pod network, in the family of a pod's address.
func (n *node) hostAddr(pod netip.Addr) netip.Addr {
	if pod.Is4() {
		return n.network.PodCIDR.Addr().Next()
	}
	return n.network.PodCIDR6.Addr().Next()
}

// TestPodNetwork is the suite that both adapters of the pod network pass. They are the built-in network and CNI
// plugins.
func TestPodNetwork(t *testing.T) {
	adapters := map[string]func(*testing.T) *node{
		"built-in":            func(t *testing.T) *node { return startNode(t, ipv4Network) },
		"built-in dual-stack": func(t *testing.T) *node { return startNode(t, dualNetwork) },
		"built-in chained": func(t *testing.T) *node {
			n := newNode(t, dualNetwork)
			n.config.CNI.Chain = n.dir + "/chain.conflist"
			n.write("chain.conflist", n.confList("chain", bandwidth))
			n.restart()
			return n
		},
		"bridge and portmap": func(t *testing.T) *node { return startNode(t, ipv4Network, bridge, portmap) },
		"ptp dual-stack":     func(t *testing.T) *node { return startNode(t, dualNetwork, dualPTP) },
	}
	for adapter, start := range adapters {
		for name, test := range map[string]func(*testing.T, *node){
			"traffic": testTraffic, "host ports": testHostPorts, "restart and repair": testRepair,
			"user namespace": testUserNamespace, "attachments": testAttachments, "attached default route": testAttachedDefaultRoute,
		} {
			t.Run(adapter+"/"+name, func(t *testing.T) { test(t, start(t)) })
		}
	}
}

func testTraffic(t *testing.T, n *node) {
	a, b := n.addrs(n.run(spec("a"))), n.addrs(n.run(spec("b")))
	listen(t, n.Paths(spec("b")), ":80", "b")
	host, err := net.Listen("tcp", ":90")
	must.Succeed(t, err)
	serve(t, host, "host")
	hosts, err := os.ReadFile(n.Paths(spec("b")).Hosts)
	must.Succeed(t, err)
	for i := range a {
		n.expectResponse("a", b[i], 80, "b to "+a[i].String())
		n.expectResponse("", b[i], 80, "b to "+n.hostAddr(b[i]).String())
		n.expectResponse("a", n.hostAddr(a[i]), 90, "host to "+a[i].String())
		if !strings.Contains(string(hosts), b[i].String()+"\thost-b\n") {
			t.Errorf("/etc/hosts lacks %v:\n%s", b[i], hosts)
		}
	}
	// The cluster DNS address belongs to the host.
	n.expectResponse("a", n.network.DNS, 90, "host to "+a[0].String())

	// The host has no default route, and reaches a cluster IP through a rule like those of Services.
	for i, services := range []netip.Prefix{n.network.ServiceCIDR, n.network.ServiceCIDR6}[:len(b)] {
		family, clusterIP := []string{"ip", "ip6"}[i], services.Addr().Next()
		command(t, "nft", fmt.Sprintf("add table %[1]s test; add chain %[1]s test out { type nat hook output priority 0; }; add rule %[1]s test out %[1]s daddr %s dnat to %s", family, clusterIP, b[i]))
		n.expectResponse("", clusterIP, 80, "b to ")
	}

	listen(t, n.Paths(spec("a")), "[::1]:81", "loopback")
	forwarded, err := n.Dial(t.Context(), "a", 81)
	must.Succeed(t, err)
	forwarded.Close()
}

func testHostPorts(t *testing.T, n *node) {
	sp := spec("a")
	sp.HostPorts = []container.HostPort{{Protocol: "TCP", HostPort: 8080, ContainerPort: 80}}
	addrs := n.addrs(n.run(sp))
	listen(t, n.Paths(sp), ":80", "a")
	n.onlySandbox()
	for _, addr := range addrs {
		n.expectResponse("", n.hostAddr(addr), 8080, "a to ")
	}
	n.expectResponse("", netip.MustParseAddr("127.0.0.1"), 8080, "a to ")
	rules := command(t, "nft", "list", "ruleset")
	if strings.Contains(rules, "troupe-hostports") == strings.Contains(rules, "CNI-HOSTPORT") {
		t.Errorf("exactly one of Troupe and portmap must implement the port:\n%s", rules)
	}
	must.Succeed(t, n.Remove(t.Context(), "a"))
	if rules := command(t, "nft", "list", "ruleset"); strings.Contains(rules, "8080") {
		t.Errorf("rules are left:\n%s", rules)
	}
}

func testRepair(t *testing.T, n *node) {
	first := n.run(spec("a"))
	link := n.exec("a", "ip", "-o", "link", "show", "eth0")
	n.reopen()
	if listed := n.onlySandbox(); !reflect.DeepEqual(listed, first) {
		t.Errorf("before Configure: %+v, want %+v", listed, first)
	}
	n.restart()
	index := func(link string) string { return strings.Fields(link)[1] } // eth0@ifN
	if again := n.run(spec("a")); !reflect.DeepEqual(again, first) || index(n.exec("a", "ip", "-o", "link", "show", "eth0")) != index(link) {
		t.Errorf("after a restart: %+v, want %+v with the same link", again, first)
	}
	for what, damage := range map[string]func(){
		"reboot":       func() { n.reboot(); must.Succeed(t, n.Configure(t.Context(), n.network)) },
		"link removed": func() { command(t, "ip", "link", "del", n.podLinks()[0]) },
	} {
		if damage(); n.onlySandbox().Ready {
			t.Errorf("%s: still ready", what)
		}
		addrs := n.addrs(n.run(spec("a")))
		var l net.Listener
		must.Succeed(t, inSandbox(t, n.Paths(spec("a")), func() (err error) { l, err = net.Listen("tcp", ":80"); return err }))
		serve(t, l, "a")
		for _, addr := range addrs {
			n.expectResponse("", addr, 80, "a to ")
		}
		l.Close()
		if reserved := n.reserved(); !n.onlySandbox().Ready || len(reserved) > len(addrs) {
			t.Errorf("%s: %+v with the reservations %v", what, n.onlySandbox(), reserved)
		}
	}
}

func testUserNamespace(t *testing.T, n *node) {
	sp := spec("a")
	sp.UserNamespace = true
	addrs := n.addrs(n.run(sp))
	listen(t, n.Paths(sp), ":80", "a")
	for _, addr := range addrs {
		n.expectResponse("", addr, 80, "a to ")
	}
}

// lan creates the link lan0, which leads to 192.0.2.1, and returns a macvlan network on it.
func (n *node) lan(ipam string) container.Attachment {
	command(n.t, "sh", "-ec", "ip link add lan0 type veth peer name lan1; ip addr add 192.0.2.1/24 dev lan1; ip link set lan0 up; ip link set lan1 up")
	n.t.Cleanup(func() { command(n.t, "ip", "link", "del", "lan0") })
	return container.Attachment{
		Network: "default/lan", Interface: "net1",
		Config: n.confList("lan", `{"type": "macvlan", "master": "lan0", "capabilities": {"ips": true, "mac": true}, "ipam": `+ipam+`}`),
	}
}

func testAttachments(t *testing.T, n *node) {
	sp := spec("a")
	lan := n.lan(`{"type": "host-local", "dataDir": "$DIR/ipam", "subnet": "192.0.2.0/24"}`)
	lan.IPs, lan.MAC = []string{"192.0.2.50/24"}, "02:00:00:00:00:50"
	sp.Attachments = []container.Attachment{lan}
	first := n.run(sp)
	addr := netip.MustParseAddr("192.0.2.50")
	if want := []container.Attached{{Network: "default/lan", Interface: "net1", MAC: lan.MAC, IPs: []netip.Addr{addr}}}; !reflect.DeepEqual(first.Attached, want) {
		t.Errorf("attached %+v, want %+v", first.Attached, want)
	}
	listen(t, n.Paths(sp), ":80", "a")
	n.expectResponse("", addr, 80, "a to 192.0.2.1")
	n.expectResponse("", first.Addr, 80, "a to ")

	n.restart()
	if again := n.run(spec("a")); !reflect.DeepEqual(again, first) || !reflect.DeepEqual(n.onlySandbox(), first) {
		t.Errorf("after the NetworkAttachmentDefinition was deleted: %+v, want %+v", again, first)
	}
	must.Succeed(t, n.Remove(t.Context(), "a"))
}

// defaultRouteIPAM gives an additional interface the default routes of both families.
const defaultRouteIPAM = `{"type": "static", "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}],
	"addresses": [{"address": "192.0.2.50/24", "gateway": "192.0.2.1"}, {"address": "2001:db8::50/64", "gateway": "2001:db8::1"}]}`

func testAttachedDefaultRoute(t *testing.T, n *node) {
	sp := spec("a")
	sp.Attachments = []container.Attachment{n.lan(defaultRouteIPAM)}
	n.run(sp)
	sp.Resources.Memory = 1 << 30 // a resize repairs the sandbox
	n.expectClusterRoutes(n.run(sp))
	must.Succeed(t, n.Remove(t.Context(), "a"))
}

// net1 has the default routes, so eth0 needs four routes: to the pod and Service ranges of both families.
func TestIPv6ArrivesNextToAnAttachedDefaultRoute(t *testing.T) {
	n := startNode(t, ipv4Network)
	sp := spec("a")
	sp.Attachments = []container.Attachment{n.lan(defaultRouteIPAM)}
	n.run(sp)
	n.network = dualNetwork
	n.restart()
	sb, err := n.AddIPv6(t.Context(), "a")
	must.Succeed(t, err)
	n.network.MTU = 1300
	must.Succeed(t, n.Configure(t.Context(), n.network))
	n.expectClusterRoutes(sb)
	if routes := n.exec("a", "sh", "-c", "ip -4 route; ip -6 route"); strings.Count(routes, "mtu 1300") != 4 {
		t.Errorf("the routes to the four ranges must have the new MTU:\n%s", routes)
	}
	must.Succeed(t, n.Remove(t.Context(), "a"))
}

// expectClusterRoutes checks that only the cluster's ranges are routed through eth0.
func (n *node) expectClusterRoutes(sb container.Sandbox) {
	n.t.Helper()
	if route := n.exec(sb.ID, "ip", "route", "get", "198.51.100.1"); !strings.Contains(route, "dev net1") {
		n.t.Errorf("the default route: %s", route)
	}
	for _, p := range []netip.Prefix{n.network.ClusterCIDR, n.network.ServiceCIDR, n.network.ClusterCIDR6, n.network.ServiceCIDR6}[:2*len(n.addrs(sb))] {
		if route := n.exec(sb.ID, "ip", clusternet.Select(clusternet.FamilyOf(p.Addr()), "-4", "-6"), "route", "show", p.String()); !strings.Contains(route, "dev eth0") {
			n.t.Errorf("the route to %v: %q", p, route)
		}
	}
	host, err := net.Listen("tcp", ":90")
	must.Succeed(n.t, err)
	serve(n.t, host, "host")
	n.expectResponse(sb.ID, n.network.DNS, 90, "host to "+sb.Addr.String())
}
