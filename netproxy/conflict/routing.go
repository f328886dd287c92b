package conflict

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const mainPriority = 32766 // of the kernel's rule for the table main

// checkRoute returns the routing rule that keeps the kernel from using the cluster's route to t, or nil.
func (t target) checkRoute(routes []netlink.Route) (*finding, error) {
	selected, err := netlink.RouteGetWithOptions(t.to.AsSlice(), &netlink.RouteGetOptions{SrcAddr: t.from.AsSlice(), FIBMatch: true})
	routed := err == nil && len(selected) > 0
	if routed && isWithin(prefixOf(selected[0].Dst), t.within) { // in any table, because CNI plugins have their own
		return nil, nil
	}
	family, ip := netlink.FAMILY_V4, "ip"
	if t.to.Is6() {
		family, ip = netlink.FAMILY_V6, "ip -6"
	}
	rules, err := netlink.RuleList(family)
	if err != nil {
		return nil, fmt.Errorf("list routing rules: %w", err)
	}
	for _, r := range rules {
		if !t.matches(r) {
			continue
		}
		var effect string
		switch {
		case r.Table == t.table, r.Priority >= mainPriority: // the cluster's own route or rule is missing
			return nil, nil
		case routed && r.Table == selected[0].Table:
			effect = fmt.Sprintf("sends traffic for %s to table %d", t.name, r.Table)
		case !routed && rejects(r, t.lookup(routes, r.Table)):
			effect = "makes " + t.name + " unreachable"
		default:
			continue
		}
		rule := fmt.Sprintf(`routing rule %d ("%s rule show priority %[1]d")`, r.Priority, ip)
		return &finding{rule, effect, "exclude", []string{t.within.String()}}, nil
	}
	return nil, nil
}

// rejects reports whether a lookup fails at r. route is the match in r's table, if there is one.
func rejects(r netlink.Rule, route *netlink.Route) bool {
	if r.Table == unix.RT_TABLE_UNSPEC {
		return r.Goto < 0
	}
	return route != nil && slices.Contains([]int{unix.RTN_UNREACHABLE, unix.RTN_PROHIBIT, unix.RTN_BLACKHOLE}, route.Type)
}

// matches reports whether r applies to root's unmarked packets for t, whatever their protocol.
func (t target) matches(r netlink.Rule) bool {
	covers := func(n *net.IPNet, a netip.Addr) bool { return n == nil || prefixOf(n).Contains(a) }
	fromHost := (r.IifName == "" || r.IifName == "lo") && r.OifName == ""
	fromRoot := r.UIDRange == nil || r.UIDRange.Start == 0
	anyPort := r.Sport == nil && r.Dport == nil
	anyProtocol := r.IPProto == 0 && anyPort && r.Tos == 0
	addresses := covers(r.Src, t.from) && covers(r.Dst, t.to)
	selectsSender := fromHost && fromRoot
	selectsPacket := anyProtocol && addresses && r.Mark == 0
	return (selectsSender && selectsPacket) != r.Invert
}

// lookup returns the longest match for t in a table, or nil.
func (t target) lookup(routes []netlink.Route, table int) (best *netlink.Route) {
	longest := -1
	for i, r := range routes {
		if to := prefixOf(r.Dst); r.Table == table && to.Contains(t.to) && to.Bits() > longest {
			best, longest = &routes[i], to.Bits()
		}
	}
	return best
}

func isWithin(inner, outer netip.Prefix) bool {
	return outer.Contains(inner.Addr()) && inner.Bits() >= outer.Bits()
}

func addrOf(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip) // invalid for nil
	return a.Unmap()
}

func prefixOf(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.Prefix{}
	}
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(addrOf(n.IP), bits)
}
