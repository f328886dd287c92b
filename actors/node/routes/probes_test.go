package routes

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// The test runs a node's probes, with their delays, against a network that changes.
func TestThePodNetworkModeIsDetected(t *testing.T) {
	own := pathset.Machine{Name: "a", Addr: netip.MustParseAddr("192.0.2.1")}
	questions := []pathset.Question{{To: pathset.Machine{Name: "b"}}, {To: pathset.Machine{Name: "c"}}}
	var a prober
	var now time.Duration
	var due []scheduleProbe
	said, asked := 0, map[string]int{}
	take := func(todo []effect) (question *probe) {
		for _, e := range todo {
			switch e := e.(type) {
			case scheduleProbe:
				due = append(due, scheduleProbe{now + e.delay, e.message})
			case sendMode:
				said++
				own.Tunnelled = e.mode == "tunnel" // what the Node object says from then on
			case probe:
				question = &e
			}
		}
		return question
	}
	run := func(d time.Duration, answer pathset.Answer, err error) (questions int) {
		for end := now + d; len(due) > 0 && due[0].delay <= end; {
			next := due[0]
			due, now = due[1:], next.delay
			if q := take(a.probeDue(next.message)); q != nil {
				questions++
				asked[q.question.To.Name]++
				take(a.handleResult(answered{q.number, answer, err}, own))
			}
		}
		now += d
		return questions
	}
	take(a.setNeighbors(own, nil))
	if n := run(time.Hour, pathset.Dropped, nil); n != 0 {
		t.Errorf("a machine that is alone asked %d times", n)
	}
	take(a.setNeighbors(own, questions))
	take(a.setNeighbors(own, questions)) // does not start over
	if run(time.Minute, pathset.Passed, nil); own.Tunnelled || said != 0 {
		t.Errorf("a plain network: tunnelled %v, said %d times", own.Tunnelled, said)
	}
	if n := run(24*time.Hour, pathset.Silent, errors.New("no link")); n > 24*6+10 || own.Tunnelled {
		t.Errorf("asked %d times in a day, tunnelled %v", n, own.Tunnelled)
	}
	take([]effect{scheduleProbe{0, inquire{a.probeNumber}}})
	due = due[len(due)-1:]
	due[0].delay = now
	clear(asked)
	if run(10*time.Second, pathset.Dropped, nil); !own.Tunnelled || said != 1 || len(asked) != 2 {
		t.Errorf("a cloud: tunnelled %v, said %d times, asked %v", own.Tunnelled, said, asked)
	}
	if run(time.Hour, pathset.Silent, nil); !own.Tunnelled {
		t.Error("nobody answers, and the tunnel is given up")
	}
	if run(time.Hour, pathset.Passed, nil); own.Tunnelled || said != 2 {
		t.Errorf("the cloud lets pods through: tunnelled %v, said %d times", own.Tunnelled, said)
	}
	own.Addr = netip.MustParseAddr("192.0.2.9")
	take(a.setNeighbors(own, questions))
	if run(5*time.Second, pathset.Dropped, nil); !own.Tunnelled {
		t.Error("elsewhere it does not ask at once")
	}
}

// The label specifies "tunnel", although the network passes pod traffic.
func TestAnAdministratorsLabelTakesPrecedence(t *testing.T) {
	own := pathset.Machine{Name: "a", Addr: netip.MustParseAddr("192.0.2.1"), Tunnelled: true}
	var a prober
	todo := a.setNeighbors(own, []pathset.Question{{To: pathset.Machine{Name: "b"}}})
	said := 0
	for now := time.Duration(0); now < 24*time.Hour; said++ {
		next := todo[len(todo)-1].(scheduleProbe)
		now += next.delay
		todo = a.handleResult(answered{next.message.number, pathset.Passed, nil}, own)
	}
	if said > 24*6+10 {
		t.Errorf("it is told %d times in a day that packets pass", said)
	}
}
