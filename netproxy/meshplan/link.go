package meshplan

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api/mesh"
)

const (
	probeEvery  = time.Second
	urgentEvery = 250 * time.Millisecond // while a reply is overdue

	// A link is down once both limits are exceeded. Counting probes keeps a stalled agent from
	// concluding that all links have failed, and makes a link with 20% loss stay up.
	downAfter  = 4 * time.Second
	downMisses = 10

	// A link loses large packets if so many small probes get replies while the large ones get none.
	largeMisses = 12
	largeEvery  = 30 * time.Second // while they get replies

	// An attempt gives one of the peer's UDP endpoints time for a WireGuard handshake. Attempts slow down after eagerTime.
	attemptEvery     = 2 * time.Second
	slowAttemptEvery = 6 * time.Second
	eagerTime        = 2 * time.Minute
)

// link is the direct connection to one peer, and the path that its traffic takes.
type link struct {
	mesh.Peer
	createdAt time.Time
	removedAt time.Time // when its Node was deleted

	observed     bool       // the interface was read since createdAt
	device       DevicePeer // the peer's state on the WireGuard interface
	lastReceived time.Time  // when device.Received last grew

	up           bool
	lastProbe    time.Time
	lastReply    time.Time
	missedProbes int // probes since lastReply
	roundTrip    time.Duration

	lastLargeReply time.Time
	largeMissed    int // MTU-sized probes without a reply

	lastGoodEndpoint netip.AddrPort // the endpoint at which the link was last up
	attempts         int            // since then
	lastAttempt      time.Time

	reaches    []netip.Addr // the nodes to which the peer last reported a direct link
	lastReport time.Time

	via              *link // the relay; nil if traffic takes this link
	relayedRoundTrip time.Duration
}

// observe records the peer's state on the WireGuard interface. It marks the link as down after too many missed
// probes, and remembers the endpoint of a healthy link.
func (l *link) observe(now time.Time, device DevicePeer) {
	if device.Received > l.device.Received {
		l.lastReceived = now
	}
	l.device = device
	if l.missedProbes >= downMisses && now.Sub(l.lastReply) >= downAfter {
		l.up = false
	}
	if l.up && l.missedProbes == 0 && device.Endpoint.IsValid() {
		l.lastGoodEndpoint = device.Endpoint
		l.attempts = 0
	}
}

// overdue reports whether a probe before the latest one has no reply.
func (l *link) overdue() bool { return l.missedProbes > 1 }

// urgent reports whether the link may be about to fail, or to come up for the first time.
func (l *link) urgent(now time.Time) bool {
	failing := l.up && l.overdue()
	starting := !l.up && now.Sub(l.createdAt) < downAfter
	return failing || starting
}

// startProbeIfDue reports whether to probe the link now, and counts the probe.
func (l *link) startProbeIfDue(now time.Time) bool {
	every := probeEvery
	if l.urgent(now) {
		every = urgentEvery
	}
	if now.Sub(l.lastProbe) < every*3/4 { // the caller's timer is imprecise, so a probe may be a little early
		return false
	}
	l.lastProbe = now
	l.missedProbes++
	return true
}

// needsLargeProbe reports whether a large probe accompanies each small one.
func (l *link) needsLargeProbe(now time.Time) bool {
	return l.up && now.Sub(l.lastLargeReply) >= largeEvery
}

// needsNewAttempt reports whether to start over with another endpoint. That discards the session, so it
// waits while packets of the peer arrive.
func (l *link) needsNewAttempt(now time.Time) bool {
	every := attemptEvery
	if now.Sub(cmp.Or(l.lastReply, l.createdAt)) > eagerTime {
		every = slowAttemptEvery
	}
	return !l.up && now.Sub(l.lastAttempt) >= every && now.Sub(l.lastReceived) >= attemptEvery
}

// nextEndpoint begins an attempt. Every other attempt goes to the endpoint that worked last.
func (l *link) nextEndpoint(now time.Time, candidates []netip.AddrPort) netip.AddrPort {
	turn := l.attempts
	l.attempts = turn + 1
	l.lastAttempt = now
	if l.lastGoodEndpoint.IsValid() {
		candidates = slices.DeleteFunc(candidates, func(at netip.AddrPort) bool { return at == l.lastGoodEndpoint })
		if turn%2 == 0 || len(candidates) == 0 {
			return l.lastGoodEndpoint
		}
		turn /= 2
	}
	if len(candidates) == 0 {
		return netip.AddrPort{} // the peer must initiate the handshake
	}
	return candidates[turn%len(candidates)]
}
