package routes

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// A node probes its neighbors to learn whether the network passes packets with pod addresses. A Question is one probe.
// If they are Dropped, as in many clouds, the node switches to a tunnel, and back when they have Passed. Silent means
// no response at all. The interval grows to ten minutes, or 24*6 probes a day. The tests allow ten more for the shorter
// intervals at the start.

// The test runs a node's probes, with their delays, against a network that changes.
func TestThePodNetworkModeIsDetected(t *testing.T) {
	own := pathset.Machine{Name: "a", Addr: netip.MustParseAddr("192.0.2.1")}
	questions := []pathset.Question{{To: pathset.Machine{Name: "b"}}, {To: pathset.Machine{Name: "c"}}}
	var a prober
	var now time.Duration
	var due []scheduleProbe
	reports, probed := 0, map[string]int{}
	applyEffects := func(effects []effect) (question *probe) {
		for _, e := range effects {
			switch e := e.(type) {
			case scheduleProbe:
				due = append(due, scheduleProbe{now + e.delay, e.message})
			case sendMode:
				reports++
				own.Tunnelled = e.mode == "tunnel" // what the Node object says from then on
			case probe:
				question = &e
			}
		}
		return question
	}
	// run lets d pass, gives each probe the same result, and returns the number of probes.
	run := func(d time.Duration, answer pathset.Answer, err error) (questions int) {
		for end := now + d; len(due) > 0 && due[0].delay <= end; {
			next := due[0]
			due, now = due[1:], next.delay
			if q := applyEffects(a.probeDue(next.message)); q != nil {
				questions++
				probed[q.question.To.Name]++
				applyEffects(a.handleResult(answered{q.number, answer, err}, own))
			}
		}
		now += d
		return questions
	}
	applyEffects(a.setNeighbors(own, nil))
	if n := run(time.Hour, pathset.Dropped, nil); n != 0 {
		t.Errorf("a node without neighbors probed %d times, want 0", n)
	}
	applyEffects(a.setNeighbors(own, questions))
	applyEffects(a.setNeighbors(own, questions)) // does not start over
	if run(time.Minute, pathset.Passed, nil); own.Tunnelled || reports != 0 {
		t.Errorf("a plain network: tunnelled %v, %d mode reports", own.Tunnelled, reports)
	}
	if n := run(24*time.Hour, pathset.Silent, errors.New("no link")); n > 24*6+10 || own.Tunnelled {
		t.Errorf("probed %d times in a day, tunnelled %v", n, own.Tunnelled)
	}
	// Make the next probe due now. The switch takes three drops, a second apart, so both neighbors are probed.
	applyEffects([]effect{scheduleProbe{0, inquire{a.probeNumber}}})
	due = due[len(due)-1:]
	due[0].delay = now
	clear(probed)
	if run(10*time.Second, pathset.Dropped, nil); !own.Tunnelled || reports != 1 || len(probed) != 2 {
		t.Errorf("a cloud: tunnelled %v, %d mode reports, probed %v", own.Tunnelled, reports, probed)
	}
	if run(time.Hour, pathset.Silent, nil); !own.Tunnelled {
		t.Error("the tunnel was turned off although no neighbor responded")
	}
	if run(time.Hour, pathset.Passed, nil); own.Tunnelled || reports != 2 {
		t.Errorf("the cloud lets pods through: tunnelled %v, %d mode reports", own.Tunnelled, reports)
	}
	own.Addr = netip.MustParseAddr("192.0.2.9")
	applyEffects(a.setNeighbors(own, questions))
	if run(5*time.Second, pathset.Dropped, nil); !own.Tunnelled {
		t.Error("a new address caused no immediate probe")
	}
}

// The label specifies "tunnel", although the network passes pod traffic.
func TestAnAdministratorsLabelTakesPrecedence(t *testing.T) {
	own := pathset.Machine{Name: "a", Addr: netip.MustParseAddr("192.0.2.1"), Tunnelled: true}
	var a prober
	effects := a.setNeighbors(own, []pathset.Question{{To: pathset.Machine{Name: "b"}}})
	reports := 0
	for now := time.Duration(0); now < 24*time.Hour; reports++ {
		next := effects[len(effects)-1].(scheduleProbe)
		now += next.delay
		effects = a.handleResult(answered{next.message.number, pathset.Passed, nil}, own)
	}
	if reports > 24*6+10 {
		t.Errorf("%d probes in a day, want about one per ten minutes", reports)
	}
}
