package sleep

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/netproxy/hold"
)

// strayDelay is how long a packet waits whose port is not known to hold connections. Without the
// pause, it would circle between the kernel and the agent until both have seen the same rules.
const strayDelay = 20 * time.Millisecond

// heldPackets are the packets that wait in the kernel's queue.
type heldPackets struct {
	byChain     map[holdChain]*backlog
	byNamespace map[string]int // the number of packets in byChain
	strays      []uint32
	count       int       // including the strays
	due         time.Time // no later than the first expiry; zero: nothing waits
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

// arrived holds a packet and marks its Service as active.
func (s *state) arrived(packet hold.Packet, now time.Time) []effect {
	h, p := &s.held, s.portAt(packet.To)
	if p != nil {
		s.use(p.service, now, now)
	}
	if p == nil || !s.holds(p.chain) {
		h.strays, h.count, h.due = append(h.strays, packet.ID), h.count+1, earliest(h.due, now.Add(strayDelay))
		return nil
	}
	b := h.byChain[p.chain]
	if b == nil {
		b = &backlog{service: p.service, connections: map[connection]bool{}}
	}
	namespace := b.service.key.Namespace
	switch c := (connection{packet.From, packet.To}); {
	case b.connections[c]:
		return []effect{decide{hold.Discard, []uint32{packet.ID}}}
	case len(b.packets) >= hold.MaxPerPort || h.byNamespace[namespace] >= hold.MaxPerNamespace || h.count >= hold.MaxPerNode:
		return []effect{decide{hold.Refuse, []uint32{packet.ID}}}
	default:
		deadline := now.Add(hold.Timeout)
		b.packets, b.connections[c] = append(b.packets, heldPacket{packet, deadline}), true
		h.byChain[p.chain], h.count, h.due = b, h.count+1, earliest(h.due, deadline)
		h.byNamespace[namespace]++
		return nil
	}
}

// release returns the packets of the ports that no longer hold connections to the kernel.
func (s *state) release(now time.Time) (todo []effect) {
	for _, chain := range slices.SortedFunc(maps.Keys(s.held.byChain), holdChain.compare) {
		if b := s.held.byChain[chain]; !s.holds(chain) {
			s.use(b.service, now, now)
			todo = append(todo, decide{hold.Release, s.held.take(chain, len(b.packets))})
		}
	}
	if s.held.count == 0 {
		s.held.due = time.Time{}
	}
	return todo
}

// expire releases the strays, and refuses the packets that have waited for [hold.Timeout].
func (s *state) expire(now time.Time) (todo []effect) {
	h := &s.held
	if len(h.strays) > 0 {
		todo = append(todo, decide{hold.Release, h.strays})
		h.strays, h.count = nil, h.count-len(h.strays)
	}
	h.due = time.Time{}
	for _, chain := range slices.SortedFunc(maps.Keys(h.byChain), holdChain.compare) {
		packets := h.byChain[chain].packets
		n := slices.IndexFunc(packets, func(p heldPacket) bool { return p.deadline.After(now) })
		if n < 0 {
			n = len(packets)
		} else {
			h.due = earliest(h.due, packets[n].deadline)
		}
		if n > 0 {
			todo = append(todo, decide{hold.Refuse, h.take(chain, n)})
		}
	}
	return todo
}

// take removes the oldest n packets of a port.
func (h *heldPackets) take(chain holdChain, n int) (ids []uint32) {
	b := h.byChain[chain]
	for _, p := range b.packets[:n] {
		ids = append(ids, p.ID)
		delete(b.connections, connection{p.From, p.To})
	}
	namespace := b.service.key.Namespace
	if h.byNamespace[namespace] -= n; h.byNamespace[namespace] == 0 {
		delete(h.byNamespace, namespace)
	}
	if b.packets, h.count = b.packets[n:], h.count-n; len(b.packets) == 0 {
		delete(h.byChain, chain)
	}
	return ids
}
