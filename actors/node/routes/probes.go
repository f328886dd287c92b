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
	dropsToConfirm   = 3 // drops needed; a single one may come from a node that does not know this node yet
)

// prober detects whether the network passes pod traffic without a tunnel. The result is persisted as a label of
// the Node.
type prober struct {
	ownAddr     netip.Addr         // this node's address; invalid if there is no neighbor
	targets     []pathset.Question // the neighbors (nodes on the same link) to probe
	nextTarget  int
	probeNumber int    // the number of the current probe
	dropped     int    // consecutive probes that the network dropped
	backoffs    int    // how often the interval between probes has grown
	reported    string // the reported mode, until the Node has it
}

// setNeighbors updates the targets. Probing starts over with the first neighbor, or when the node's address
// changes.
func (a *prober) setNeighbors(local pathset.Machine, all []pathset.Question) []effect {
	a.targets = all
	if len(all) == 0 {
		a.ownAddr = netip.Addr{}
		return nil
	}
	if a.ownAddr == local.Addr {
		return nil
	}
	a.ownAddr = local.Addr
	a.dropped = 0
	a.backoffs = 0
	return a.probeAfter(firstProbeDelay)
}

// probeAfter schedules the next probe, and invalidates earlier timers and results.
func (a *prober) probeAfter(d time.Duration) []effect {
	a.probeNumber++
	return []effect{scheduleProbe{d, inquire{a.probeNumber}}}
}

// probeDue starts a probe, unless its timer is outdated.
func (a *prober) probeDue(m inquire) []effect {
	if m.number != a.probeNumber || len(a.targets) == 0 {
		return nil
	}
	return []effect{probe{m.number, a.targets[a.nextTarget%len(a.targets)]}}
}

// handleResult handles the result of a probe. local describes this node.
func (a *prober) handleResult(m answered, local pathset.Machine) []effect {
	if m.number != a.probeNumber {
		return nil // probing has started over since
	}
	switch {
	case m.answer == pathset.Dropped && m.err == nil:
		a.nextTarget++
		a.dropped++
		if a.dropped < dropsToConfirm && !local.Tunnelled {
			return a.probeAfter(confirmDelay)
		}
		return a.reportMode(local, true)
	case m.answer == pathset.Passed && m.err == nil:
		a.dropped = 0
		return a.reportMode(local, false)
	}
	a.nextTarget++
	return a.backOff()
}

// reportMode reports a mode that differs from the Node's, and schedules the next probe.
func (a *prober) reportMode(local pathset.Machine, tunnelled bool) []effect {
	if local.Tunnelled == tunnelled {
		a.reported = ""
		return a.backOff()
	}
	mode := api.PodNetworkDirect
	if tunnelled {
		mode = api.PodNetworkTunnel
	}
	// A repeated report keeps backing off: the Node has not taken the mode, as when an administrator's label overrides it.
	if a.reported != mode {
		a.reported, a.backoffs = mode, 0
	}
	return append([]effect{sendMode{mode}}, a.backOff()...)
}

func (a *prober) backOff() []effect {
	a.backoffs++
	return a.probeAfter(backoff.Delay(a.backoffs, probeIntervalMin, probeIntervalMax))
}
