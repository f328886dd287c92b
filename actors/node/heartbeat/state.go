package heartbeat

import (
	"cmp"
	"hash/fnv"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// state tracks heartbeats and the lease: the leader's time-limited permission to run at-most-once pods, which
// must never run on two nodes at a time. Its methods read no clock and do no I/O.
type state struct {
	number       uint64               // of the last heartbeat
	sent         map[uint64]time.Time // heartbeats without a response
	epoch        journal.Epoch        // identifies a leader's term; the highest in any response
	leaseExpiry  time.Time            // when the lease expires
	pendingGrant grant                // waits for the replica to catch up
}

// grant is a lease, which counts from when its heartbeat was sent.
type grant struct {
	sent  time.Time
	lease time.Duration
}

func (g grant) expiry() time.Time { return g.sent.Add(g.lease) }

// begin derives the first heartbeat number from a random UID, so that a previous instance is unlikely to have used
// it.
func (s *state) begin(uid string) {
	s.number, s.sent = hash(uid), map[uint64]time.Time{}
}

func hash(uid string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(uid))
	return h.Sum64() >> 1 // avoids overflow when counting up
}

// send returns the number of the heartbeat that is sent now.
func (s *state) send(now time.Time) uint64 {
	s.number++
	for n, at := range s.sent {
		if now.Sub(at) > liveness.ResponseTimeout {
			delete(s.sent, n)
		}
	}
	s.sent[s.number] = now
	return s.number
}

// nextInterval returns the time until the next heartbeat, with 10% jitter in each direction.
func (s *state) nextInterval(uid string) time.Duration {
	const jitterRange = liveness.Every / 5
	return liveness.Every - jitterRange/2 + time.Duration(hash(uid)%uint64(jitterRange))
}

// handleResponse reports whether a response grants a lease, and when its heartbeat was sent. A superseded leader
// grants none.
func (s *state) handleResponse(m liveness.Heard) (sent time.Time, ok bool) {
	sent, ok = s.sent[m.Number]
	delete(s.sent, m.Number)
	if !ok || older(m.Epoch, s.epoch) {
		return sent, false
	}
	s.epoch = m.Epoch
	return sent, m.Lease > 0
}

func older(a, b journal.Epoch) bool {
	return cmp.Or(cmp.Compare(a.Incarnation, b.Incarnation), cmp.Compare(a.Term, b.Term)) < 0
}

// acceptGrant reports whether a lease can be used immediately. If the previous lease has expired, the node's pods
// may have been replaced elsewhere, so its replica must catch up first. One grant waits for that, until it
// expires.
func (s *state) acceptGrant(g grant, now time.Time) bool {
	if now.Before(s.leaseExpiry) {
		s.activate(g)
		return true
	}
	if !now.Before(s.pendingGrant.expiry()) {
		s.pendingGrant = g
	}
	return false
}

// synced returns the waiting grant, unless it has expired. The replica now has all writes that preceded it.
func (s *state) synced(now time.Time) (g grant, ok bool) {
	return s.pendingGrant, now.Before(s.pendingGrant.expiry())
}

func (s *state) activate(g grant) {
	if g == s.pendingGrant {
		s.pendingGrant = grant{}
	}
	if g.expiry().After(s.leaseExpiry) {
		s.leaseExpiry = g.expiry()
	}
}
