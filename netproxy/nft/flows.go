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

// Cut implements [netproxy.Table].
func (t *Table) Cut(_ context.Context, flows []ruleset.Flow) error {
	if len(flows) == 0 {
		return nil
	}
	handle, err := t.handle()
	if err != nil {
		return fmt.Errorf("open conntrack: %w", err)
	}
	defer handle.Close()
	f := filter{flows: make(map[ruleset.Flow]bool, len(flows)), local: map[ruleset.Addr]bool{}}
	for _, flow := range flows {
		if flow.Astray.IsValid() {
			f.astray = append(f.astray, flow.Astray)
			continue
		}
		f.flows[flow] = true
	}
	addrs, err := handle.AddrList(nil, netlink.FAMILY_V4)
	if err != nil {
		return fmt.Errorf("read the host's addresses: %w", err)
	}
	for _, a := range addrs {
		if addr, ok := addrOf(a.IP); ok {
			f.local[addr] = true
		}
	}
	_, err = handle.ConntrackDeleteFilters(netlink.ConntrackTable, netlink.FAMILY_V4, f)
	// Who ends meanwhile interrupts the reading: what there is no more need not be cut.
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return fmt.Errorf("delete conntrack entries for %d flows: %w", len(flows), err)
	}
	return nil
}

func (t *Table) handle() (*netlink.Handle, error) {
	families := []int{unix.NETLINK_NETFILTER, unix.NETLINK_ROUTE}
	if t.ns == 0 {
		return netlink.NewHandle(families...)
	}
	return netlink.NewHandleAt(netns.NsHandle(t.ns), families...)
}

// filter finds the entries of flows.
type filter struct {
	flows  map[ruleset.Flow]bool
	astray []netip.Prefix
	local  map[ruleset.Addr]bool
}

// MatchConntrackFlow implements [netlink.CustomConntrackFilter]. An entry's
// reply comes from the backend.
func (f filter) MatchConntrackFlow(e *netlink.ConntrackFlow) bool {
	to, ok := addrOf(e.Forward.DstIP)
	from, ok2 := addrOf(e.Reverse.SrcIP)
	if !ok || !ok2 {
		return false
	}
	if from == to && !f.local[to] && slices.ContainsFunc(f.astray, func(p netip.Prefix) bool { return p.Contains(netip.AddrFrom4(to)) }) {
		return true
	}
	backend := ruleset.Backend{Addr: from, Port: e.Reverse.SrcPort}
	ours := e.Mark&ruleset.TagMask == ruleset.Plain || e.Mark&ruleset.TagMask == ruleset.Masked
	for _, flow := range []ruleset.Flow{
		{Addr: to, Port: e.Forward.DstPort},
		{Addr: to, Port: e.Forward.DstPort, Backend: backend},
		{Port: e.Forward.DstPort},
		{Port: e.Forward.DstPort, Backend: backend},
		{Backend: backend},
	} {
		flow.Proto = e.Forward.Protocol
		// Without an address the destination must be the machine's own, and what
		// never was a service's must not be taken for it.
		if f.flows[flow] && (flow.Addr == to || flow.Port == 0 && ours || flow.Port != 0 && f.local[to]) {
			return true
		}
	}
	return false
}

func addrOf(ip []byte) (ruleset.Addr, bool) {
	a, ok := netip.AddrFromSlice(ip)
	if !ok {
		return ruleset.Addr{}, false
	}
	return ruleset.AddrOf(a)
}
