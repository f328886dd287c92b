package addresses

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/floating"
)

// A floating address is a virtual IP that one node, the holder, answers for. The leader assigns it in a grant, whose
// generation grows with each move. The holder adds it to the kernel with a lifetime (the lease), and announces it by
// ARP in claims. A node gives the address up when it sees a newer claim. The holder renews the lease every second
// (renewEvery), and announces every 3 s (announceEvery), or more often during its first 10 s (burst).

const (
	tick  = 50 * time.Millisecond
	lease = 8 * time.Second
)

var ip = netip.MustParseAddr("10.0.0.200")

// host is a node on a simulated subnet, with one client that shares its side of a partition.
type host struct {
	state   *state           // nil while the agent is down
	replica []floating.Grant // as last received from the leader
	expires time.Time        // of the address in the kernel
	side    int              // of the partition; the leader is on side 0
	cutOff  bool             // from the leader, but not from the subnet
	client  *host            // the entry for ip in the client's ARP cache
}

type subnet struct {
	now        time.Time
	hosts      []*host
	holder     *host // according to the leader
	generation uint64
	claims     int
}

func newSubnet(n int) *subnet {
	s := &subnet{now: time.Unix(1e9, 0)}
	for range n {
		h := &host{}
		s.hosts = append(s.hosts, h)
		s.start(h)
	}
	return s
}

func (s *subnet) start(h *host) {
	var inKernel []netip.Addr
	if s.now.Before(h.expires) {
		inKernel = append(inKernel, ip)
	}
	h.state = &state{}
	h.state.begin(inKernel, h.replica, s.now)
}

func (s *subnet) move(to *host) { s.holder, s.generation = to, s.generation+1 }

func (s *subnet) answering() (all []*host) {
	for _, h := range s.hosts {
		if s.now.Before(h.expires) {
			all = append(all, h)
		}
	}
	return all
}

func (s *subnet) run(d time.Duration) {
	for end := s.now.Add(d); s.now.Before(end); s.now = s.now.Add(tick) {
		for _, h := range s.hosts {
			if h.state != nil {
				s.step(h)
			}
		}
	}
}

func (s *subnet) step(h *host) {
	if !h.cutOff && h.side == 0 {
		if h.replica = nil; h == s.holder {
			h.replica = []floating.Grant{{Address: ip, Generation: s.generation, LeaseSeconds: int(lease / time.Second)}}
		}
		h.state.applyGrants(h.replica, s.now)
	}
	u, due := h.state.step(s.now)
	if !due {
		return
	}
	if h.expires = (time.Time{}); len(u.hold) > 0 {
		h.expires = s.now.Add(lease)
	}
	for _, c := range u.claims {
		s.claims++
		for _, other := range s.hosts {
			if other.side == h.side && c.Generation > 0 {
				other.client = h
			}
			if other != h && other.side == h.side && other.state != nil {
				other.state.handleClaim(c, s.now)
			}
		}
	}
}

// check fails unless only the holder answers, and all clients send to it.
func (s *subnet) check(t *testing.T, when string) {
	t.Helper()
	if got := s.answering(); len(got) != 1 || got[0] != s.holder {
		t.Fatalf("%s: %d nodes answer; the holder does: %t", when, len(got), slices.Contains(got, s.holder))
	}
	for i, h := range s.hosts {
		if h.client != s.holder {
			t.Fatalf("%s: client %d sends to node %d", when, i, slices.Index(s.hosts, h.client))
		}
	}
}

// Nodes that stay cut off from the leader keep their stale grants, so only the claims can settle this.
func TestExactlyOneNodeAnswersAfterAnyFaults(t *testing.T) {
	for seed := range uint64(300) {
		r, s := rand.New(rand.NewPCG(seed, 0)), newSubnet(4)
		for range 25 {
			switch h := s.hosts[r.IntN(len(s.hosts))]; r.IntN(7) {
			case 0, 1:
				s.move(h)
			case 2:
				h.side = r.IntN(3)
			case 3:
				h.cutOff = !h.cutOff
			case 4:
				h.state = nil
			case 5:
				h.expires = time.Time{} // a reboot
				s.start(h)
			case 6:
				s.start(h)
			}
			s.run(time.Duration(r.IntN(100)) * tick)
		}
		if s.holder == nil {
			s.move(s.hosts[0])
		}
		for _, h := range s.hosts {
			if h.side = 0; h.state == nil {
				s.start(h)
			}
		}
		s.holder.cutOff = false
		s.run(announceEvery + 2*renewEvery)
		for range 30 {
			s.check(t, fmt.Sprintf("seed %d", seed))
			s.run(7 * tick)
		}
	}
}

// The agent is down for 4 s of every 10, which the address's 8 s lease in the kernel outlasts.
func TestTheHolderKeepsTheAddressWithoutALeaderAndAcrossRestarts(t *testing.T) {
	s := newSubnet(2)
	h := s.hosts[0]
	s.move(h)
	s.run(tick)
	h.cutOff = true
	for i := range 2000 {
		switch i % 200 {
		case 50:
			h.state = nil
		case 130: // 4 s later
			s.start(h)
		}
		s.run(tick)
		s.check(t, fmt.Sprintf("step %d", i))
	}
}

// A node that loses its grant keeps the address for another 500 ms (linger).
func TestAMoveLeavesNoGap(t *testing.T) {
	s := newSubnet(2)
	s.move(s.hosts[0])
	s.run(time.Second)
	s.hosts[1].cutOff = true // it learns of the move later than the old holder
	s.move(s.hosts[1])
	s.run(linger - tick)
	if len(s.answering()) != 1 {
		t.Fatal("the old holder released the address before the new one had it")
	}
	s.hosts[1].cutOff = false
	s.run(2 * tick)
	s.check(t, "after the move")
}

func TestARebootedNodeDoesNotActOnAStaleGrant(t *testing.T) {
	s := newSubnet(2)
	old := s.hosts[0]
	s.move(old)
	s.run(time.Second)
	old.state, old.expires, old.cutOff = nil, time.Time{}, true
	s.move(s.hosts[1])
	s.run(time.Minute + 10*tick)
	s.start(old)
	for range 1000 {
		s.run(tick)
		s.check(t, "after the reboot")
	}
}

func TestSteadyStateCost(t *testing.T) {
	s := newSubnet(2)
	s.move(s.hosts[0])
	s.run(2 * burst)
	s.claims = 0
	s.run(10 * announceEvery)
	if s.claims != 10 {
		t.Errorf("%d announcements in 10 periods, want 10", s.claims)
	}
	if at := s.hosts[1].state.nextDeadline(s.now); !at.IsZero() {
		t.Errorf("a node without a grant has a timer for %s", at)
	}
}

// A node refuses addresses once errors have lasted for failAfter, and keeps refusing for failFor.
func TestOnlyLastingErrorsAreReported(t *testing.T) {
	var s state
	now, broken := time.Unix(1e9, 0), errors.New("no carrier")
	for i, step := range []struct {
		after time.Duration
		err   error
		want  floating.Refusal
	}{
		{0, broken, ""},
		{failAfter, nil, ""},
		{failAfter, broken, ""},
		{failAfter, broken, floating.Failing},
		{failAfter, nil, floating.Failing},
		{failFor, nil, ""},
	} {
		now = now.Add(step.after)
		if s.updated(step.err, now); s.refusal(now) != step.want {
			t.Errorf("step %d: refusal %q, want %q", i, s.refusal(now), step.want)
		}
	}
}

// An agent that stops hands over every address. A restart interrupts only the API, whose address moves if its lease
// is short. A short lease is at most 60 s. A lease of zero never expires.
func TestWhatMovesBeforeTheAgentExits(t *testing.T) {
	for _, c := range []struct {
		grant   floating.Grant
		because floating.Refusal
		want    bool
	}{
		{floating.Grant{Owner: floating.Ingress, LeaseSeconds: 8}, floating.Restarting, false},
		{floating.Grant{Owner: floating.Ingress}, floating.Stopping, true},
		{floating.Grant{Owner: floating.API, LeaseSeconds: 4}, floating.Restarting, true},
		{floating.Grant{Owner: floating.API, LeaseSeconds: 600}, floating.Restarting, false},
		{floating.Grant{Owner: floating.API}, floating.Restarting, false},
	} {
		var s state
		c.grant.Address = ip
		if s.begin([]netip.Addr{ip}, []floating.Grant{c.grant}, time.Time{}); s.mustHandOver(c.because) != c.want {
			t.Errorf("%+v when %s: want %t", c.grant, c.because, c.want)
		}
	}
}
