package sleep

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/netproxy/hold"
)

// While a Service is scaled to zero, an nftables chain of each port diverts the first packet of every new
// connection to a kernel queue. This file tracks these held packets until the workload is ready or they time
// out.

// strayDelay is how long a packet waits whose port is not known to hold connections. Without the
// pause, it would circle between the kernel and the agent until both have seen the same rules.
const strayDelay = 20 * time.Millisecond

// heldPackets are the packets that wait in the kernel's queue.
type heldPackets struct {
	byChain     map[holdChain]*backlog
	byNamespace map[string]int // the number of packets in byChain
	strays      []uint32       // the IDs of the packets that wait for strayDelay
	count       int            // including the strays
	nextExpiry  time.Time      // no later than the first expiry; zero: nothing waits
}

// backlog is the packets of one port. It outlives its Service until the port's rules have changed.
type backlog struct {
	service     *service
	packets     []heldPacket // oldest first
	connections map[connection]bool
}

type heldPacket struct {
	hold.Packet
	deadline time.Time
}

type connection struct{ from, to netip.AddrPort }

// decision ends the wait of packets.
type decision struct {
	verdict hold.Verdict
	ids     []uint32
}

// holdPacket holds a packet and marks its Service as active.
func (s *state) holdPacket(packet hold.Packet, now time.Time) []decision {
	held, target := &s.held, s.portAt(packet.To)
	if target != nil {
		s.recordUse(target.service, now, now)
	}
	if target == nil || !s.isHolding(target.chain) {
		held.strays = append(held.strays, packet.ID)
		held.count++
		held.nextExpiry = earliest(held.nextExpiry, now.Add(strayDelay))
		return nil
	}
	queue := held.byChain[target.chain]
	if queue == nil {
		queue = &backlog{service: target.service, connections: map[connection]bool{}}
	}
	namespace := queue.service.key.Namespace
	switch c := (connection{packet.From, packet.To}); {
	case queue.connections[c]: // a retransmission
		return []decision{{hold.Discard, []uint32{packet.ID}}}
	case len(queue.packets) >= hold.MaxPerPort || held.byNamespace[namespace] >= hold.MaxPerNamespace || held.count >= hold.MaxPerNode:
		return []decision{{hold.Refuse, []uint32{packet.ID}}}
	default:
		deadline := now.Add(hold.Timeout)
		queue.packets = append(queue.packets, heldPacket{packet, deadline})
		queue.connections[c] = true
		held.byChain[target.chain] = queue
		held.count++
		held.nextExpiry = earliest(held.nextExpiry, deadline)
		held.byNamespace[namespace]++
		return nil
	}
}

// release returns the packets of the ports that no longer hold connections to the kernel.
func (s *state) release(now time.Time) (decisions []decision) {
	for _, chain := range slices.SortedFunc(maps.Keys(s.held.byChain), holdChain.compare) {
		if b := s.held.byChain[chain]; !s.isHolding(chain) {
			s.recordUse(b.service, now, now)
			decisions = append(decisions, decision{hold.Release, s.held.take(chain, len(b.packets))})
		}
	}
	if s.held.count == 0 {
		s.held.nextExpiry = time.Time{}
	}
	return decisions
}

// expire releases the strays, and refuses the packets that have waited for [hold.Timeout].
func (s *state) expire(now time.Time) (decisions []decision) {
	held := &s.held
	if len(held.strays) > 0 {
		decisions = append(decisions, decision{hold.Release, held.strays})
		held.count -= len(held.strays)
		held.strays = nil
	}
	held.nextExpiry = time.Time{}
	for _, chain := range slices.SortedFunc(maps.Keys(held.byChain), holdChain.compare) {
		packets := held.byChain[chain].packets
		// The first n packets have expired.
		n := slices.IndexFunc(packets, func(p heldPacket) bool { return p.deadline.After(now) })
		if n < 0 {
			n = len(packets)
		} else {
			held.nextExpiry = earliest(held.nextExpiry, packets[n].deadline)
		}
		if n > 0 {
			decisions = append(decisions, decision{hold.Refuse, held.take(chain, n)})
		}
	}
	return decisions
}

// take removes the oldest n packets of a port.
func (h *heldPackets) take(chain holdChain, n int) (ids []uint32) {
	b := h.byChain[chain]
	for _, p := range b.packets[:n] {
		ids = append(ids, p.ID)
		delete(b.connections, connection{p.From, p.To})
	}
	namespace := b.service.key.Namespace
	h.byNamespace[namespace] -= n
	if h.byNamespace[namespace] == 0 {
		delete(h.byNamespace, namespace)
	}
	b.packets = b.packets[n:]
	h.count -= n
	if len(b.packets) == 0 {
		delete(h.byChain, chain)
	}
	return ids
}
