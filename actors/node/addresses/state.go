package addresses

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api/floating"
)

// This file decides for which floating addresses (virtual IPs) this node answers ARP and NDP. A grant is the
// leader's assignment of an address to a node, with a generation number. A claim is a node's broadcast of its
// generation, and the highest wins. A query is a claim of generation 0, which makes the holder respond.
// The kernel drops an address whose lease is not renewed.

const (
	// renewEvery is the period of lease renewals, and of announcements during a burst.
	renewEvery = time.Second
	// announceEvery is the period of announcements otherwise. They never stop, because a node
	// cannot know when a partition heals.
	announceEvery = 3 * renewEvery
	// burst follows a takeover or a conflict. It outlasts the default lease, during which the
	// kernel of a previous holder whose agent is down still answers.
	burst = 10 * time.Second
	// queryWait is how long a node whose grant may be stale waits for the holder to respond.
	queryWait = 300 * time.Millisecond
	// linger is how long a node keeps a withdrawn address, unless it hears the next holder first.
	linger = 500 * time.Millisecond
	// yieldFor is how long a newer claim overrides this node's grant.
	yieldFor = 3*announceEvery + renewEvery
	// defendEvery limits the responses to older claims.
	defendEvery = 100 * time.Millisecond
	// A node reports [floating.Failing] once errors have lasted failAfter, and until failFor after the last.
	failAfter = renewEvery
	failFor   = 30 * time.Second
	// shortLeaseSeconds is the longest lease with which the API's address moves before a restart.
	// The leader grants longer ones only to a server without which there is no quorum.
	shortLeaseSeconds = 60
)

// phase is what a node does about one address.
type phase uint8

const (
	holding   phase = iota // granted: answers and announces
	querying               // granted, perhaps by a stale replica: waits for a newer claim
	yielding               // granted, but another node has a newer claim
	lingering              // withdrawn: answers until the next holder does
)

// address is the state of one floating address on this node.
type address struct {
	floating.Grant
	phase      phase
	phaseEnds  time.Time // when any phase but holding ends
	held       bool      // the kernel has the address
	sendNow    bool      // a claim or query is due immediately
	announced  time.Time
	burstUntil time.Time
}

func (a *address) hold(now time.Time) {
	a.phase, a.held, a.sendNow, a.burstUntil = holding, true, true, now.Add(burst)
}

func (a *address) query(now time.Time) {
	a.phase, a.phaseEnds, a.sendNow = querying, now.Add(queryWait), true
}

// state decides which addresses this node answers for. Its methods read no clock and do no I/O.
type state struct {
	addresses map[netip.Addr]*address
	changed   bool      // the kernel's addresses must be set immediately
	renewed   time.Time // when they were last set
	exiting   floating.Refusal
	outage    time.Duration // how long the node may have no agent after a planned exit

	err                    error // of the last update
	firstError, failsUntil time.Time
}

// hostUpdate is what must happen on the host, in this order.
type hostUpdate struct {
	hold   []floating.Grant
	claims []floating.Claim
}

// begin adopts the granted addresses that the kernel has. The grants may date from before a
// long outage, so nothing is announced until the query has gone unanswered.
func (s *state) begin(inKernel []netip.Addr, grants []floating.Grant, now time.Time) {
	s.addresses, s.changed = map[netip.Addr]*address{}, len(inKernel) > 0
	for _, g := range grants {
		a := &address{Grant: g, held: slices.Contains(inKernel, g.Address)}
		a.query(now)
		s.addresses[g.Address] = a
	}
}

// applyGrants takes over newly granted addresses, and lets withdrawn ones linger.
func (s *state) applyGrants(grants []floating.Grant, now time.Time) {
	current := map[netip.Addr]bool{}
	for _, g := range grants {
		current[g.Address] = true
		a := s.addresses[g.Address]
		if a == nil || a.Generation != g.Generation || a.phase == lingering {
			a = &address{}
			a.hold(now)
			s.addresses[g.Address] = a
		}
		s.changed = s.changed || a.Grant != g
		a.Grant = g
	}
	for ip, a := range s.addresses {
		switch {
		case current[ip] || a.phase == lingering:
		case a.held:
			a.phase, a.phaseEnds, a.sendNow = lingering, now.Add(linger), false
		default:
			delete(s.addresses, ip)
		}
	}
}

// handleClaim resolves a conflict with another node's claim, without the leader.
func (s *state) handleClaim(c floating.Claim, now time.Time) {
	switch a := s.addresses[c.Address]; {
	case a == nil || c.Generation == a.Generation: // its own, heard on a second interface
	case c.Generation < a.Generation:
		if a.phase == holding {
			a.sendNow, a.burstUntil = a.sendNow || now.Sub(a.announced) >= defendEvery, now.Add(burst)
		}
	case a.phase == lingering:
		delete(s.addresses, c.Address)
		s.changed = true
	default:
		s.changed = s.changed || a.held
		// A query follows the release, so that the holder corrects the clients that this node has answered.
		a.phase, a.phaseEnds, a.sendNow, a.held = yielding, now.Add(yieldFor), a.held, false
	}
}

// step returns the update that is due, if any.
func (s *state) step(now time.Time) (u hostUpdate, due bool) {
	renew := s.needsRenewal() && now.Sub(s.renewed) >= renewEvery
	for _, ip := range slices.SortedFunc(maps.Keys(s.addresses), netip.Addr.Compare) {
		a := s.addresses[ip]
		switch {
		case a.phase == holding || now.Before(a.phaseEnds):
		case a.phase == querying:
			a.hold(now)
		case a.phase == yielding:
			a.query(now)
		default: // lingering is over
			delete(s.addresses, ip)
			s.changed = true
			continue
		}
		if a.held {
			u.hold = append(u.hold, a.Grant)
		}
		announceDue := now.Sub(a.announced) > announceEvery-renewEvery/2 // rounded to the nearest renewal
		periodic := renew && (now.Before(a.burstUntil) || s.err != nil || announceDue)
		switch {
		case a.phase == holding && (a.sendNow || periodic):
			u.claims, a.announced = append(u.claims, floating.Claim{Address: ip, Generation: a.Generation}), now
		case a.sendNow:
			u.claims = append(u.claims, floating.Claim{Address: ip}) // a query
		}
		a.sendNow = false
	}
	due = renew || s.changed || len(u.claims) > 0
	if s.changed = false; renew {
		s.renewed = now
	}
	return u, due
}

func (s *state) needsRenewal() bool { return len(s.addresses) > 0 || s.err != nil }

// nextDeadline returns when step or refusal may have something new; zero means never.
func (s *state) nextDeadline(now time.Time) (at time.Time) {
	earliest := func(t time.Time) {
		if at.IsZero() || t.Before(at) {
			at = t
		}
	}
	if s.needsRenewal() {
		earliest(s.renewed.Add(renewEvery))
	}
	if now.Before(s.failsUntil) {
		earliest(s.failsUntil)
	}
	for _, a := range s.addresses {
		if a.phase != holding {
			earliest(a.phaseEnds)
		}
	}
	return at
}

// updated handles the outcome of an update.
func (s *state) updated(err error, now time.Time) {
	if err != nil && s.err == nil {
		s.firstError = now
	}
	if s.err = err; err != nil && now.Sub(s.firstError) >= failAfter {
		s.failsUntil = now.Add(failFor)
	}
}

// refusal returns why the leader should not grant addresses to this node, or "".
func (s *state) refusal(now time.Time) floating.Refusal {
	if s.exiting == "" && now.Before(s.failsUntil) {
		return floating.Failing
	}
	return s.exiting
}

// mustHandOver reports whether the node holds an address that has to move before the agent
// exits, or to get a lease that outlasts the outage. A restart interrupts only the API.
func (s *state) mustHandOver(because floating.Refusal) bool {
	for _, a := range s.addresses {
		movesOnRestart := a.Owner == floating.API && a.LeaseSeconds > 0 && a.LeaseSeconds <= shortLeaseSeconds
		wouldExpire := a.LeaseSeconds > 0 && time.Duration(a.LeaseSeconds)*time.Second < s.outage
		if a.held && (because == floating.Stopping || movesOnRestart || wouldExpire) {
			return true
		}
	}
	return false
}
