// Package conflict finds the rules of other programs that divert or drop the host's traffic to the cluster. It knows
// no program: it asks the kernel for routes, sends a few datagrams, and traces those that are lost.
package conflict

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// Cluster has the addresses to check. Invalid ones are ignored.
type Cluster struct {
	Pods, Services []netip.Prefix
	DNS            netip.Addr
	MeshPort       uint16           // WireGuard's UDP port on this host
	MeshPeers      []netip.AddrPort // where its peers were last reached
}

// Conflict describes a rule of another program.
type Conflict struct {
	Rule   string // identifies the rule
	Effect string // completes a sentence about Rule
	Remedy string
}

// finding is a [Conflict] whose remedy can still grow.
type finding struct {
	rule, effect string
	verb         string // what the remedy does with traffic
	traffic      []string
}

type findings []*finding

// add merges f, which can be nil, with an earlier finding of its rule, so that one remedy is enough.
func (all *findings) add(f *finding) {
	if f == nil {
		return
	}
	for _, earlier := range *all {
		if earlier.rule == f.rule {
			earlier.traffic = slices.Compact(append(earlier.traffic, f.traffic...))
			return
		}
	}
	*all = append(*all, f)
}

func (all *findings) conflicts() (conflicts []Conflict) {
	for _, f := range *all {
		remedy := fmt.Sprintf("%s %s in the program that added the rule", f.verb, strings.Join(f.traffic, " and "))
		conflicts = append(conflicts, Conflict{Rule: f.rule, Effect: f.effect, Remedy: remedy})
	}
	return conflicts
}

// Find checks the network namespace of the calling thread, and returns each conflicting rule once.
func Find(c Cluster) ([]Conflict, error) {
	routes, err := listRoutes()
	if err != nil {
		return nil, err
	}
	var all findings
	for _, t := range c.targets(routes) {
		found, err := t.checkRoute(routes)
		if err == nil && found == nil && t.port != 0 {
			found, err = t.checkFirewall()
		}
		if err != nil {
			return all.conflicts(), fmt.Errorf("check the path to %s: %w", t.name, err)
		}
		all.add(found)
	}
	found, err := c.checkMesh()
	all.add(found)
	return all.conflicts(), err
}

// Routed returns the ranges within which the network namespace of the calling thread has a route to pods.
func Routed(pods ...netip.Prefix) ([]netip.Prefix, error) {
	routes, err := listRoutes()
	var routed []netip.Prefix
	for _, t := range (Cluster{Pods: pods}).targets(routes) {
		routed = append(routed, t.within)
	}
	return slices.Compact(routed), err
}

func listRoutes() ([]netlink.Route, error) {
	// Filtering by an unset table lists all tables.
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{}, netlink.RT_FILTER_TABLE)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) { // pods' routes change all the time
		return nil, fmt.Errorf("list routes: %w", err)
	}
	return routes, nil
}

const (
	serviceTable  = 116 // where runtime/sandbox puts the host's route to Services
	loopbackIndex = 1
	discardPort   = 9
)

// target is an address that stands for one kind of cluster traffic.
type target struct {
	name     string
	within   netip.Prefix
	from, to netip.Addr // from is invalid if the kernel selects it
	table    int        // has the cluster's route
	port     uint16     // of the probe; 0: only the route is checked
}

// targets selects the cluster DNS and, in each family, a cluster IP, a directly connected pod and a pod behind a gateway.
// It takes them from the routes, and omits those that have none.
func (c Cluster) targets(routes []netlink.Route) (all []target) {
	add := func(t target, selects func(netlink.Route) bool) {
		i := slices.IndexFunc(routes, func(r netlink.Route) bool { return isWithin(prefixOf(r.Dst), t.within) && selects(r) })
		if i < 0 {
			return
		}
		subnet := prefixOf(routes[i].Dst)
		t.from, t.to, t.table = addrOf(routes[i].Src), subnet.Addr(), routes[i].Table
		if firstPod := t.to.Next().Next(); subnet.Contains(firstPod) { // it follows the gateway
			t.to = firstPod
		}
		all = append(all, t)
	}
	for _, services := range c.Services {
		add(target{name: "cluster IPs", within: services}, func(r netlink.Route) bool { return r.Table == serviceTable })
	}
	for _, pods := range c.Pods {
		for _, viaGateway := range []bool{false, true} {
			add(target{name: "pods", within: pods, port: discardPort}, func(r netlink.Route) bool {
				leavesHost := r.Type == unix.RTN_UNICAST && r.LinkIndex != loopbackIndex
				return r.Table == unix.RT_TABLE_MAIN && leavesHost && (r.Gw != nil) == viaGateway
			})
		}
	}
	dns := target{name: "the cluster DNS", within: netip.PrefixFrom(c.DNS, c.DNS.BitLen()), port: ruleset.DNSPort}
	add(dns, func(r netlink.Route) bool { return r.Type == unix.RTN_LOCAL })
	return all
}
