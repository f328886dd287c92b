package identity

import (
	"testing"
	"time"
)

// A data directory that starts at another address or on other hardware may be a clone. Its agent then needs a Move, in
// which the servers record a new Claim (a generation and an address). State is what the directory stores, and Start
// describes the present host.

// Own is the directory's claim, and Claims has the latest known claims by machine ID. In the takeover, another copy has
// claimed generation 1. Meshed means that the agent listens in a WireGuard mesh.
func TestWhichStartsNeedAMove(t *testing.T) {
	state := State{Own: Claim{Address: "here"}, Hardware: "board"}
	for name, test := range map[string]struct {
		state State
		start Start
		want  bool
	}{
		"a new node":                       {State{}, Start{Address: "here", Hardware: "board"}, false},
		"a reboot":                         {state, Start{Address: "here", Hardware: "board"}, false},
		"unreadable hardware":              {state, Start{Address: "here"}, false},
		"an upgrade":                       {State{Own: state.Own}, Start{Address: "here", Hardware: "board"}, false},
		"a new address":                    {state, Start{Address: "there", Hardware: "board"}, true},
		"a new address without a reboot":   {state, Start{Address: "there", Hardware: "board", Restart: true}, true},
		"the same address at another site": {state, Start{Address: "here", Hardware: "other"}, true},
		"a takeover at the same address":   {State{Own: state.Own, Claims: Claims{"a": {1, "here"}}}, Start{Machine: "a", Address: "here"}, true},
	} {
		for _, test.start.Meshed = range []bool{false, true} {
			if got := test.state.MustMove(test.start); got != test.want {
				t.Errorf("%s, meshed=%t: MustMove is %t, want %t", name, test.start.Meshed, got, test.want)
			}
		}
	}
}

// An earlier release in the mesh leaves its own claim empty or outdated.
func TestAnUpgradeInTheMeshIsNoMove(t *testing.T) {
	start := Start{Address: "now", SavedAddress: "now", Hardware: "board", Meshed: true}
	for own, want := range map[Claim]Claim{
		{}:                  {Address: "now"},
		{Address: "before"}: {Address: "now"},
		{1, "before"}:       {1, "before"}, // which the servers admit
	} {
		state := State{Own: own}
		if state.MustMove(start) {
			t.Errorf("%s: needs a move", own)
		}
		if state.Resume(start); state.Own != want || state.Hardware != start.Hardware {
			t.Errorf("%s: resumes as %+v, want %s and the hardware ID", own, state, want)
		}
	}
}

// runMove steps m once a second, and returns the granted claim and the number of rounds. The other two of threeServers
// (move_test.go), b and c, always respond and see no original. holder is the claim that b has on record at first.
func runMove(t *testing.T, m *Move, holder Claim) (Claim, int64) {
	t.Helper()
	for round := int64(1); round < 60; round++ {
		holder = Latest(holder, m.Request().Claim)
		if o := m.Step(time.Unix(round, 0), Sighting{}, []Response{{Machine: "b", Holder: holder}, {Machine: "c"}}); o.Granted {
			return o.Claim, round
		}
	}
	t.Fatal("the move is not granted")
	return Claim{}, 0
}

// Hosts at two sites can have the same private address. Each copy skips a random number of generations, here 7 and 3,
// so that their claims differ.
func TestOnlyOneOfTwoCopiesAtOneAddressIsAdmitted(t *testing.T) {
	start := Start{Machine: "a", Address: "here"}
	first, _ := runMove(t, State{}.NewMove(start, threeServers, 7), Claim{})
	second, _ := runMove(t, State{}.NewMove(start, threeServers, 3), Claim{})
	if holder := Latest(first, second); holder.AdmitsClaim(first) == holder.AdmitsClaim(second) {
		t.Errorf("%s does not distinguish %s from %s", holder, first, second)
	}
}

// The incumbent is the host that has run the node under the latest claim since it booted. It needs only two rounds. If
// another copy holds the claim, it must first probe for that copy for 12 seconds, the quiet time.
func TestOnlyTheIncumbentSkipsTheQuietTime(t *testing.T) {
	own := Claim{1, "old"}
	start := Start{Machine: "a", Address: "new", Meshed: true, Restart: true}
	for holder, want := range map[Claim]int64{own: 2, {2, "other"}: 14} {
		if _, rounds := runMove(t, State{Own: own}.NewMove(start, threeServers, 0), holder); rounds != want {
			t.Errorf("with the holder %s: granted in round %d, want %d", holder, rounds, want)
		}
	}
}
