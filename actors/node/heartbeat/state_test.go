package heartbeat

import (
	"fmt"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

func TestALeaseCountsFromWhenItsHeartbeatWasSent(t *testing.T) {
	var s state
	s.begin("a")
	at := time.Unix(100, 0)
	first := s.send(at)
	second := s.send(at.Add(time.Second))
	old, new := journal.Epoch{Incarnation: 1, Term: 3}, journal.Epoch{Incarnation: 1, Term: 4}
	heard := func(number uint64, epoch journal.Epoch, lease time.Duration) string {
		sent, ok := s.handleResponse(liveness.Heard{Number: number, Epoch: epoch, Lease: lease})
		return fmt.Sprint(sent.Unix(), ok)
	}
	if got := heard(second, old, time.Second); got != "101 true" {
		t.Errorf("an answer: %s", got)
	}
	if _, ok := s.handleResponse(liveness.Heard{Number: second, Epoch: old, Lease: time.Second}); ok {
		t.Error("the same again is taken")
	}
	if got := heard(first, new, time.Second); got != "100 true" {
		t.Errorf("a later answer to an earlier one: %s", got)
	}
	third := s.send(at.Add(2 * time.Second))
	if _, ok := s.handleResponse(liveness.Heard{Number: third, Epoch: old, Lease: time.Second}); ok {
		t.Error("an answer of a leader that another has followed is taken")
	}
	fourth := s.send(at.Add(3 * time.Second))
	if _, ok := s.handleResponse(liveness.Heard{Number: fourth, Epoch: new}); ok {
		t.Error("an answer without a lease is taken")
	}
	fifth := s.send(at.Add(4 * time.Second))
	s.send(at.Add(20 * time.Second))
	if _, ok := s.handleResponse(liveness.Heard{Number: fifth, Epoch: new, Lease: time.Second}); ok {
		t.Error("an answer that nobody waits for any more is taken")
	}
	var next state
	next.begin("b")
	if _, ok := next.handleResponse(liveness.Heard{Number: fifth, Epoch: new, Lease: time.Second}); ok {
		t.Error("an answer to an earlier life is taken")
	}
}

func TestAFirstLeaseWaitsForTheReplica(t *testing.T) {
	var s state
	s.begin("a")
	at := func(seconds int) time.Time { return time.Unix(100+int64(seconds), 0) }
	lease := func(seconds int) grant { return grant{at(seconds), 15 * time.Second} }
	if s.acceptGrant(lease(0), at(0)) || s.acceptGrant(lease(1), at(1)) {
		t.Error("a lease is taken at once")
	}
	g, ok := s.synced(at(2))
	if !ok || g != lease(0) { // the second grant may be newer than the replica
		t.Errorf("then %v, %t begins", g, ok)
	}
	s.activate(g)
	if !s.acceptGrant(lease(10), at(10)) || !s.acceptGrant(lease(9), at(11)) || !s.acceptGrant(lease(20), at(24)) {
		t.Error("a lease that runs is not extended")
	}
	if s.acceptGrant(lease(34), at(35)) {
		t.Error("one that was over goes on")
	}
	if _, ok := s.synced(at(50)); ok {
		t.Error("one that is over begins")
	}
}

func TestHeartbeatsAreSpread(t *testing.T) {
	var s state
	seen := map[time.Duration]bool{}
	for i := range 100 {
		p := s.nextInterval(fmt.Sprint(i))
		if p < 900*time.Millisecond || p > 1100*time.Millisecond {
			t.Errorf("a pause of %v", p)
		}
		seen[p] = true
	}
	if len(seen) < 50 {
		t.Errorf("%d pauses among 100 machines", len(seen))
	}
}
