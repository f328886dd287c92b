package routes

import (
	"net/netip"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// The schedule of the probes that test whether the network passes pod traffic. A probe is a packet or two, to one
// neighbor at a time.
const (
	firstProbeDelay  = 500 * time.Millisecond
	confirmDelay     = time.Second      // before another neighbor confirms a result
	probeIntervalMin = 10 * time.Second // exponential backoff after a confirmed result, or no response
	probeIntervalMax = 10 * time.Minute
	confirm          = 3 // drops needed; a single one may come from a node that does not know this node yet
)

// prober detects whether the network passes pod traffic without a tunnel. The result is persisted as a label of
// the Node.
type prober struct {
	ownAddr  netip.Addr // this node's address; invalid if there is no neighbor
	targets  []pathset.Question
	next     int
	due      int    // the number of the current probe
	dropped  int    // consecutive
	backoffs int    // consecutive
	reported string // the reported mode, until the Node has it
}

// setNeighbors updates the targets. Probing starts over with the first neighbor, or when the node's address
// changes.
func (a *prober) setNeighbors(own pathset.Machine, all []pathset.Question) []effect {
	a.targets = all
	if len(all) == 0 {
		a.ownAddr = netip.Addr{}
		return nil
	}
	if a.ownAddr == own.Addr {
		return nil
	}
	a.ownAddr, a.dropped, a.backoffs = own.Addr, 0, 0
	return a.later(firstProbeDelay)
}

func (a *prober) later(d time.Duration) []effect {
	a.due++
	return []effect{scheduleProbe{d, inquire{a.due}}}
}

// probeDue starts a probe, unless its timer is outdated.
func (a *prober) probeDue(m inquire) []effect {
	if m.number != a.due || len(a.targets) == 0 {
		return nil
	}
	return []effect{probe{m.number, a.targets[a.next%len(a.targets)]}}
}

// handleResult handles the result of a probe. own describes this node.
func (a *prober) handleResult(m answered, own pathset.Machine) []effect {
	if m.number != a.due {
		return nil // probing has started over since
	}
	switch {
	case m.answer == pathset.Dropped && m.err == nil:
		a.next++
		if a.dropped++; a.dropped < confirm && !own.Tunnelled {
			return a.later(confirmDelay)
		}
		return a.reportMode(own, true)
	case m.answer == pathset.Passed && m.err == nil:
		a.dropped = 0
		return a.reportMode(own, false)
	}
	a.next++
	return a.backOff()
}

// reportMode reports a mode that differs from the Node's, and schedules the next probe.
func (a *prober) reportMode(own pathset.Machine, tunnelled bool) []effect {
	if own.Tunnelled == tunnelled {
		a.reported = ""
		return a.backOff()
	}
	way := api.PodNetworkDirect
	if tunnelled {
		way = api.PodNetworkTunnel
	}
	if a.reported != way { // otherwise an administrator's label overrides the result
		a.reported, a.backoffs = way, 0
	}
	return append([]effect{sendMode{way}}, a.backOff()...)
}

func (a *prober) backOff() []effect {
	a.backoffs++
	return a.later(backoff.Delay(a.backoffs, probeIntervalMin, probeIntervalMax))
}
