//go:build integration && long

package reachability_test

import (
	"fmt"
	"net/netip"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/reachability"
)

// The ranges of [e2e.DualStackFlags], by family.
var (
	podRanges     = [...]netip.Prefix{netip.MustParsePrefix("10.244.0.0/16"), netip.MustParsePrefix(e2e.PodRange6)}
	serviceRanges = [...]netip.Prefix{netip.MustParsePrefix("10.96.0.0/16"), netip.MustParsePrefix(e2e.ServiceRange6)}
)

// addrPair is an IPv4 and an IPv6 address.
type addrPair [2]netip.Addr

func parsePair(ipv4, ipv6 string) addrPair {
	return addrPair{netip.MustParseAddr(ipv4), netip.MustParseAddr(ipv6)}
}

// familyOf returns the index of an address in an [addrPair].
func familyOf(addr netip.Addr) int {
	if addr.Is4() {
		return 0
	}
	return 1
}

// An enterFunc runs a function in a network namespace.
type enterFunc func(func() error) error

// place is the network namespace of a host or a pod.
type place struct {
	name            string
	in              enterFunc
	addrs           addrPair
	additional      addrPair // of a pod on the additional network
	node            *node    // nil outside the cluster
	pod             bool
	links, delivery *tap
}

type node struct {
	*place
	host           *lab.Host
	podCIDRs       []string
	lan            *tap
	open, isolated *backend
}

// cluster is a dual-stack cluster with the hosts around it:
//
//	server   worker   neighbour             remoteHost   remoteNode (only with WireGuard)
//	   └───────┴─── lan ──┴──── NAT router ─────┴── site ────┘
type cluster struct {
	t    *testing.T
	mode reachability.Mode
	lan  *lab.Switch
	site *lab.Site

	nodes                      []*node
	server, worker, remoteNode *node
	neighbour, remoteHost      *place
	client, remoteClient       *place // pods on server and remoteNode
	backends                   []*backend
	podCount                   int
}

func (c *cluster) lanNodes() []*node { return []*node{c.server, c.worker} }

// newCluster creates the nodes' hosts, without starting their agents.
func newCluster(t *testing.T, mode reachability.Mode) *cluster {
	// Wait until the test host has CPU capacity, and reserve it for two agents.
	lab.Admit(t, 2)
	c := &cluster{t: t, mode: mode, lan: lab.NewInternet(t).EnableIPv6()}
	c.site = c.lan.NewSite().EnableIPv6()
	containerd := lab.StartContainerd(t)
	c.server, c.worker = c.addNode("server", c.lan, containerd), c.addNode("worker", c.lan, containerd)
	if mode == reachability.WireGuard {
		c.remoteNode = c.addNode("remote", c.site.Switch, containerd)
	}
	return c
}

func (c *cluster) addNode(name string, on *lab.Switch, containerd *lab.Containerd) *node {
	h := lab.NewHost(c.t, lab.Options{Name: name, Switch: on, Containerd: containerd, Settings: lab.SlowElections})
	// No denial may depend on strict filtering by the host. This is the default of Ubuntu.
	h.Exec("sysctl", "-w", "net.ipv4.conf.all.rp_filter=2")
	n := &node{place: c.hostPlace(h), host: h, lan: tapLink(c.t, h.In, "eth0")}
	n.node = n
	c.nodes = append(c.nodes, n)
	return n
}

func (c *cluster) hostPlace(h *lab.Host) *place {
	p := &place{name: h.Name, in: h.In, addrs: addrPair{h.Addr, h.Addr6}}
	p.openTaps(c.t)
	return p
}

func (p *place) openTaps(t *testing.T) {
	p.links, p.delivery = tapLink(t, p.in, ""), tapDelivery(t, p.in)
}

// start starts the agents, the hosts outside the cluster, and the pods that no policy selects.
func (c *cluster) start() {
	server := c.server.host
	server.Options.Flags = e2e.DualStackFlags("--advertise", server.Addr.String())
	setup := modeSetups[c.mode]
	if setup.beforeAgents != nil {
		setup.beforeAgents(c)
	}
	lab.Form(c.t, 1, len(c.nodes)-1, func(i int) *lab.Host { return c.nodes[i].host })
	for _, n := range c.nodes {
		n.host.LoadImages("troupe-test")
		object, err := server.Client().CoreV1().Nodes().Get(c.t.Context(), n.name, metav1.GetOptions{})
		must.Succeed(c.t, err)
		n.podCIDRs = object.Spec.PodCIDRs
	}
	c.addOutsideHosts()
	if setup.afterAgents != nil {
		setup.afterAgents(c)
	}
	c.startOpenPods()
}

func (n *node) addFlags(flags ...string) {
	n.host.Options.Flags = append(n.host.Options.Flags, flags...)
}

// addOutsideHosts adds hosts that route the cluster's ranges to the nearest nodes.
func (c *cluster) addOutsideHosts() {
	neighbour := lab.NewHost(c.t, lab.Options{Name: "neighbour", Switch: c.lan})
	remote := lab.NewHost(c.t, lab.Options{Name: "remote-host", Switch: c.site.Switch})
	c.neighbour, c.remoteHost = c.hostPlace(neighbour), c.hostPlace(remote)
	ranges := []string{podRanges[0].String(), podRanges[1].String(), serviceRanges[0].String(), serviceRanges[1].String()}
	for _, h := range []*lab.Host{neighbour, c.site.Router} {
		addRoutes(h, ranges, c.server)
		addRoutes(h, c.worker.podCIDRs, c.worker)
	}
	if c.remoteNode != nil {
		addRoutes(remote, ranges, c.remoteNode)
	}
	if c.mode == reachability.AdditionalNetwork {
		addrs := additionalAddrs(100)
		neighbour.Exec("ip", "address", "add", fmt.Sprint(addrs[0], "/24"), "dev", "eth0")
		neighbour.Exec("ip", "address", "add", fmt.Sprint(addrs[1], "/64"), "dev", "eth0", "nodad")
	}
}

func addRoutes(h *lab.Host, ranges []string, via *node) {
	for _, r := range ranges {
		h.Exec("ip", "route", "add", r, "via", via.addrs[familyOf(netip.MustParsePrefix(r).Addr())].String())
	}
}
