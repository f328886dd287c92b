package routes

import (
	"net/netip"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// The schedule of the probes that test whether the network passes pod traffic. A probe is a packet or two, to one
// neighbor at a time.
const (
	askSoon  = 500 * time.Millisecond
	askAgain = time.Second      // before another neighbor confirms a result
	restMin  = 10 * time.Second // exponential backoff after a confirmed result, or no response
	restMax  = 10 * time.Minute
	confirm  = 3 // drops needed; a single one may come from a node that does not know this node yet
)

// prober detects whether the network passes pod traffic without a tunnel. The result is persisted as a label of
// the Node.
type asking struct {
	about   netip.Addr // this node's address; invalid if there is no neighbor
	all     []pathset.Question
	next    int
	due     int    // the number of the current probe
	dropped int    // consecutive
	rests   int    // consecutive
	said    string // the reported mode, until the Node has it
}

// setNeighbors updates the targets. Probing starts over with the first neighbor, or when the node's address
// changes.
func (a *asking) of(own pathset.Machine, all []pathset.Question) []effect {
	a.all = all
	if len(all) == 0 {
		a.about = netip.Addr{}
		return nil
	}
	if a.about == own.Addr {
		return nil
	}
	a.about, a.dropped, a.rests = own.Addr, 0, 0
	return a.later(askSoon)
}

func (a *asking) later(d time.Duration) []effect {
	a.due++
	return []effect{rest{d, inquire{a.due}}}
}

// probeDue starts a probe, unless its timer is outdated.
func (a *asking) inquire(m inquire) []effect {
	if m.number != a.due || len(a.all) == 0 {
		return nil
	}
	return []effect{ask{m.number, a.all[a.next%len(a.all)]}}
}

// handleResult handles the result of a probe. own describes this node.
func (a *asking) answered(m answered, own pathset.Machine) []effect {
	if m.number != a.due {
		return nil // probing has started over since
	}
	switch {
	case m.answer == pathset.Dropped && m.err == nil:
		a.next++
		if a.dropped++; a.dropped < confirm && !own.Tunnelled {
			return a.later(askAgain)
		}
		return a.found(own, true)
	case m.answer == pathset.Passed && m.err == nil:
		a.dropped = 0
		return a.found(own, false)
	}
	a.next++
	return a.rest()
}

// reportMode reports a mode that differs from the Node's, and schedules the next probe.
func (a *asking) found(own pathset.Machine, tunnelled bool) []effect {
	if own.Tunnelled == tunnelled {
		a.said = ""
		return a.rest()
	}
	way := api.PodNetworkDirect
	if tunnelled {
		way = api.PodNetworkTunnel
	}
	if a.said != way { // otherwise an administrator's label overrides the result
		a.said, a.rests = way, 0
	}
	return append([]effect{say{way}}, a.rest()...)
}

func (a *asking) rest() []effect {
	a.rests++
	return a.later(min(restMin<<min(a.rests-1, 10), restMax))
}
