package nft

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// Cut implements [netproxy.Table]. It deletes the conntrack entries that flows select, so that their
// next packets are translated by the current Service rules.
func (t *Table) Cut(_ context.Context, flows []ruleset.Flow) error {
	if len(flows) == 0 {
		return nil
	}
	handle, local, err := t.family.openConntrack(t.ns)
	if err != nil {
		return err
	}
	defer handle.Close()
	f := flowFilter{flows: make(map[ruleset.Flow]bool, len(flows)), local: local}
	for _, flow := range flows {
		if flow.Astray.IsValid() { // it selects the untranslated connections to this range
			f.untranslatedTo = append(f.untranslatedTo, flow.Astray)
			continue
		}
		f.flows[flow] = true
	}
	_, err = handle.ConntrackDeleteFilters(netlink.ConntrackTable, netlink.InetFamily(t.family.number()), f)
	// A connection that closes during the dump interrupts it, but its entry needs no deletion.
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return fmt.Errorf("delete conntrack entries for %d flows: %w", len(flows), err)
	}
	return nil
}

// openConntrack returns a handle for a network namespace, and its addresses of the family.
func (f family) openConntrack(ns int) (handle *netlink.Handle, local map[ruleset.Addr]bool, err error) {
	families := []int{unix.NETLINK_NETFILTER, unix.NETLINK_ROUTE}
	if ns == 0 {
		handle, err = netlink.NewHandle(families...)
	} else {
		handle, err = netlink.NewHandleAt(netns.NsHandle(ns), families...)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("open conntrack: %w", err)
	}
	addrs, err := handle.AddrList(nil, int(f.number()))
	if err != nil {
		handle.Close()
		return nil, nil, fmt.Errorf("read the host's addresses: %w", err)
	}
	local = map[ruleset.Addr]bool{}
	for _, a := range addrs {
		if addr, ok := addrOf(a.IP); ok {
			local[addr] = true
		}
	}
	return handle, local, nil
}

// flowFilter matches the conntrack entries of flows.
type flowFilter struct {
	flows          map[ruleset.Flow]bool
	untranslatedTo []netip.Prefix
	local          map[ruleset.Addr]bool // the node's own addresses
}

// MatchConntrackFlow implements [netlink.CustomConntrackFilter]. The source of an entry's reply direction
// is the backend.
func (f flowFilter) MatchConntrackFlow(e *netlink.ConntrackFlow) bool {
	to, ok := addrOf(e.Forward.DstIP)
	from, ok2 := addrOf(e.Reverse.SrcIP)
	if !ok || !ok2 {
		return false
	}
	// The reply comes from the original destination, so no rule has translated the connection.
	if from == to && !f.local[to] && slices.ContainsFunc(f.untranslatedTo, func(p netip.Prefix) bool { return p.Contains(to.IP()) }) {
		return true
	}
	backend := ruleset.Backend{Addr: from, Port: e.Reverse.SrcPort}
	// A reply whose entry was deleted creates a new one in the opposite direction, which the
	// client's later packets then follow.
	if src, ok := addrOf(e.Forward.SrcIP); ok {
		server := ruleset.Backend{Addr: src, Port: e.Forward.SrcPort}
		if f.flows[ruleset.Flow{Proto: e.Forward.Protocol, Addr: server.Addr, Port: server.Port, Backend: server}] {
			return true
		}
	}
	// A zero field of a Flow is a wildcard, so look up each combination that could select this entry.
	for _, flow := range []ruleset.Flow{
		{Addr: to, Port: e.Forward.DstPort},
		{Addr: to, Port: e.Forward.DstPort, Backend: backend},
		{Port: e.Forward.DstPort},
		{Port: e.Forward.DstPort, Backend: backend},
		{Backend: backend},
		// A Service that forwards all ports has no port numbers.
		{Addr: to},
		{Addr: to, Backend: ruleset.Backend{Addr: from}},
		{Backend: ruleset.Backend{Addr: from}},
	} {
		flow.Proto = e.Forward.Protocol
		if !f.flows[flow] {
			continue
		}
		// A flow with a port but no address matches only the node's own addresses. A flow with neither matches
		// only connections that the Service rules have translated.
		toAnyService := flow.Port == 0 && isService(e)
		toNodePort := flow.Port != 0 && f.local[to]
		if flow.Addr == to || toAnyService || toNodePort {
			return true
		}
	}
	return false
}

// isService reports whether the Service rules have translated a connection.
func isService(e *netlink.ConntrackFlow) bool {
	tag := e.Mark & ruleset.TagMask
	return tag == ruleset.Plain || tag == ruleset.Masked
}

func addrOf(ip []byte) (ruleset.Addr, bool) {
	a, _ := netip.AddrFromSlice(ip) // AddrOf rejects the zero Addr
	return ruleset.AddrOf(a)
}
