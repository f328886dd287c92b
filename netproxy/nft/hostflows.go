package nft

import (
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/container"
)

// keepsSourcePort reports whether a port's clients may keep sending from one source port, as over UDP. The
// kernel never evaluates the rules again for such a client, unless its conntrack entry is deleted.
func keepsSourcePort(p container.HostPort) bool { return protocols[p.Protocol] != unix.IPPROTO_TCP }

// deleteStaleFlows deletes the conntrack entries that bypass a pod's rules after they have changed from previous to desired.
func (t *portsTable) deleteStaleFlows(previous, desired container.Published) error {
	if !slices.ContainsFunc(slices.Concat(previous.Ports, desired.Ports), keepsSourcePort) {
		return nil
	}
	handle, local, err := t.openConntrack(t.ns)
	if err != nil {
		return err
	}
	defer handle.Close()
	_, err = handle.ConntrackDeleteFilters(netlink.ConntrackTable, netlink.InetFamily(t.number()), staleHostFlows{previous, desired, local})
	// A connection that closes during the dump interrupts it, but its entry needs no deletion.
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return fmt.Errorf("delete conntrack entries: %w", err)
	}
	return nil
}

// staleHostFlows selects the conntrack entries that a change of one pod's host ports has made stale.
type staleHostFlows struct {
	previous, desired container.Published
	local             map[ruleset.Addr]bool // the node's own addresses
}

// MatchConntrackFlow implements [netlink.CustomConntrackFilter]. It matches flows to one of the
// pod's host ports that end elsewhere, and flows to a former host port that still end at the pod.
func (f staleHostFlows) MatchConntrackFlow(e *netlink.ConntrackFlow) bool {
	dst, ok := addrOf(e.Forward.DstIP)
	replier, ok2 := addrOf(e.Reverse.SrcIP)
	to, backend := dst.IP(), replier.IP()
	toHost := f.local[dst] || to.IsLoopback()
	// Host ports do not apply to connections to Services, to other hosts or to the cluster DNS address.
	if !ok || !ok2 || isService(e) || !toHost || to == f.desired.DNS {
		return false
	}
	receives := func(p container.HostPort) bool {
		samePort := protocols[p.Protocol] == e.Forward.Protocol && p.HostPort == e.Forward.DstPort
		return keepsSourcePort(p) && samePort && (p.HostIP == to || !hasHostIP(p))
	}
	if i := slices.IndexFunc(f.desired.Ports, receives); i >= 0 {
		return backend != f.desired.Addr || e.Reverse.SrcPort != f.desired.Ports[i].ContainerPort
	}
	return backend == f.previous.Addr && slices.ContainsFunc(f.previous.Ports, receives)
}
