package heartbeat

import (
	"fmt"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// The leader's response to a heartbeat (Heard) grants a lease, without which the node kills its at-most-once pods.
// An epoch identifies the leader's term.

// Counting from the sending makes the lease expire on the node before it does on the leader. begin's argument seeds the
// heartbeat numbers, so "b" stands for a restarted actor. A heartbeat expires after 10 s.
func TestALeaseCountsFromWhenItsHeartbeatWasSent(t *testing.T) {
	var s state
	s.begin("a")
	at := time.Unix(100, 0)
	first := s.send(at)
	second := s.send(at.Add(time.Second))
	old, new := journal.Epoch{Incarnation: 1, Term: 3}, journal.Epoch{Incarnation: 1, Term: 4}
	leaseStart := func(number uint64, epoch journal.Epoch, lease time.Duration) string {
		sent, ok := s.handleResponse(liveness.Heard{Number: number, Epoch: epoch, Lease: lease})
		return fmt.Sprint(sent.Unix(), ok)
	}
	if got, want := leaseStart(second, old, time.Second), "101 true"; got != want {
		t.Errorf("lease start and acceptance: %q, want %q", got, want)
	}
	if _, ok := s.handleResponse(liveness.Heard{Number: second, Epoch: old, Lease: time.Second}); ok {
		t.Error("a duplicate response was accepted")
	}
	if got, want := leaseStart(first, new, time.Second), "100 true"; got != want {
		t.Errorf("for a reordered response: %q, want %q", got, want)
	}
	third := s.send(at.Add(2 * time.Second))
	if _, ok := s.handleResponse(liveness.Heard{Number: third, Epoch: old, Lease: time.Second}); ok {
		t.Error("a deposed leader's response was accepted")
	}
	fourth := s.send(at.Add(3 * time.Second))
	if _, ok := s.handleResponse(liveness.Heard{Number: fourth, Epoch: new}); ok {
		t.Error("a response without a lease was accepted")
	}
	fifth := s.send(at.Add(4 * time.Second))
	s.send(at.Add(20 * time.Second))
	if _, ok := s.handleResponse(liveness.Heard{Number: fifth, Epoch: new, Lease: time.Second}); ok {
		t.Error("the response to an expired heartbeat was accepted")
	}
	var next state
	next.begin("b")
	if _, ok := next.handleResponse(liveness.Heard{Number: fifth, Epoch: new, Lease: time.Second}); ok {
		t.Error("a response from before the restart was accepted")
	}
}

// Without a valid lease, the node's pods may have been replaced elsewhere. A new lease therefore begins only once the
// node's replica of the cluster state has synced. A valid lease is extended immediately. lease(n) is a grant for the
// seconds n to n+15, and acceptGrant reports whether it takes effect at the given time.
func TestAFirstLeaseWaitsForTheReplica(t *testing.T) {
	var s state
	s.begin("a")
	at := func(seconds int) time.Time { return time.Unix(100+int64(seconds), 0) }
	lease := func(seconds int) grant { return grant{at(seconds), 15 * time.Second} }
	if s.acceptGrant(lease(0), at(0)) || s.acceptGrant(lease(1), at(1)) {
		t.Error("a lease began before the sync")
	}
	g, ok := s.synced(at(2))
	if !ok || g != lease(0) { // the second grant may be newer than the replica
		t.Errorf("after the sync: got %v, %t; want the first grant", g, ok)
	}
	s.activate(g)
	if !s.acceptGrant(lease(10), at(10)) || !s.acceptGrant(lease(9), at(11)) || !s.acceptGrant(lease(20), at(24)) {
		t.Error("a lease that runs is not extended")
	}
	if s.acceptGrant(lease(34), at(35)) {
		t.Error("an expired lease was extended without a sync")
	}
	if _, ok := s.synced(at(50)); ok {
		t.Error("an expired grant began after the sync")
	}
}

// The interval is a second, with up to 10% of jitter that is derived from the argument.
func TestHeartbeatsAreSpread(t *testing.T) {
	var s state
	seen := map[time.Duration]bool{}
	for i := range 100 {
		p := s.nextInterval(fmt.Sprint(i))
		if p < 900*time.Millisecond || p > 1100*time.Millisecond {
			t.Errorf("got the interval %v, want 0.9s to 1.1s", p)
		}
		seen[p] = true
	}
	if len(seen) < 50 {
		t.Errorf("%d distinct intervals among 100 nodes, want at least 50", len(seen))
	}
}
