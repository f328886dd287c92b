package identity

import (
	"strings"
	"testing"
	"time"
)

// A node that starts at a new address may be a clone whose original still runs. In a Move, it queries the servers in
// rounds (Step). The move is granted once no original has been seen for two seconds and a majority of the other
// servers has recorded the new Claim, a generation and an address. With Forced, an administrator has confirmed that no
// other copy runs.

var threeServers = ServerList{Sequence: 1, Nodes: map[string]string{"a": "a", "b": "b", "c": "c"}}

// The moving node is the server a or the worker w. AwaitLease makes it wait for the original's lease to expire, and
// CatchUp keeps it from voting until it has the other servers' entries. Blocked is a part of the expected message.
func TestMove(t *testing.T) {
	b, c := Response{Machine: "b", Voting: true}, Response{Machine: "c", Voting: true}
	moving := []Response{{Machine: "b", Moving: true}, {Machine: "c", Moving: true}}
	sees := func(p Presence) Response { return Response{Machine: "c", Original: Sighting{"old", p}} }
	// A new claim has the previous generation, here 0, plus one.
	granted := Outcome{Granted: true, Claim: Claim{1, "new"}, AwaitLease: true}
	five := ServerList{Sequence: 2, Nodes: map[string]string{"a": "a", "b": "b", "c": "c", "d": "d", "e": "e"}}
	for _, test := range []struct {
		name, machine string
		forced        bool
		responses     []Response
		want          Outcome
	}{
		// The boolean sets Move.Forced. The response of a server that is also moving counts for a server's move, but
		// not for a worker's. A Legacy server does not know claims, so the generation stays 0.
		{"a worker node", "w", false, []Response{b, c}, granted},
		{"a server beside a quorum", "a", false, []Response{b, c}, Outcome{Granted: true, Claim: Claim{1, "new"}, AwaitLease: true, CatchUp: true}},
		{"all servers", "a", false, moving, granted},
		{"a worker node before the servers", "w", false, moving, Outcome{Blocked: "a, b, c", LacksServers: true}},
		{"one server at two addresses", "a", false, []Response{b, b}, Outcome{Blocked: "respond: c", LacksServers: true}},
		// c reports a newer list of five servers, and b and c are no majority of the four others.
		{"an outdated list", "a", false, []Response{b, {Machine: "c", Servers: five}}, Outcome{Blocked: "d, e", LacksServers: true}},
		{"a slow original", "a", false, []Response{b, sees(Unresponsive)}, Outcome{Blocked: "old accepts"}},
		{"forced", "a", true, nil, granted},
		{"forced beside the original", "a", true, []Response{sees(Running)}, Outcome{Original: "old"}},
		{"an earlier release", "w", false, []Response{b, {Machine: "c", Legacy: true}}, Outcome{Granted: true, Claim: Claim{Address: "new"}}},
	} {
		m := Move{Machine: test.machine, Address: "new", Previous: Claim{Address: "old"}, Servers: threeServers, Forced: test.forced}
		var got Outcome
		for second := int64(1); got == (Outcome{}) && second < 10; second++ {
			got = m.Step(time.Unix(second, 0), Sighting{}, test.responses)
		}
		if test.want.Blocked != "" && strings.Contains(got.Blocked, test.want.Blocked) {
			got.Blocked = test.want.Blocked
		}
		if got != test.want {
			t.Errorf("%s: got %+v, want %+v", test.name, got, test.want)
		}
	}
}

// In a WireGuard mesh, a clone diverts the original's traffic, so the wait is extended by Settle. The grant comes in
// second 14: the first round, 2+10 seconds of waiting, and a round for the claim. A round without responses restarts
// the wait. A forced move and the only server skip Settle, and are granted in second 4.
func TestAMoveGivesADivertedOriginalTimeToReturn(t *testing.T) {
	both := []Response{{Machine: "b"}, {Machine: "c"}}
	for name, test := range map[string]struct {
		servers      ServerList
		forced       bool
		lostAt, want int64 // the second without responses, and that of the grant
	}{
		"undisturbed":                   {servers: threeServers, want: 14},
		"the original takes paths back": {servers: threeServers, lostAt: 6, want: 20},
		"forced":                        {servers: threeServers, forced: true, want: 4},
		"the only server":               {servers: ServerList{Nodes: map[string]string{"a": "a"}}, want: 4},
	} {
		m := Move{Machine: "a", Address: "new", Servers: test.servers, Forced: test.forced, Settle: 10 * time.Second}
		second := int64(1)
		for ; second < 60; second++ {
			responses := both
			if second == test.lostAt {
				responses = nil
			}
			if m.Step(time.Unix(second, 0), Sighting{}, responses).Granted {
				break
			}
		}
		if second != test.want {
			t.Errorf("%s: granted in second %d, want %d", name, second, test.want)
		}
	}
}

// No server responds in the first two seconds, so the move enters the mesh. From then on both respond, and from second
// 10 some do so outside the mesh. If those suffice, the move leaves the mesh, and the wait of 2+10 seconds starts again.
func TestAMoveLeavesTheMeshOnceItIsUnnecessary(t *testing.T) {
	both := []Response{{Machine: "b"}, {Machine: "c"}}
	for name, test := range map[string]struct {
		incumbent bool
		outside   []Response
		inMesh    bool  // at the grant
		granted   int64 // the second
	}{
		"a partition heals":      {outside: both, granted: 24},
		"a server is behind NAT": {outside: both[:1], inMesh: true, granted: 16},
		"the node was running":   {incumbent: true, outside: both, inMesh: true, granted: 4},
	} {
		m := Move{Machine: "a", Address: "new", Servers: threeServers, Incumbent: test.incumbent, Settle: 10 * time.Second}
		second, inMesh := int64(1), false
		for ; second < 60; second++ {
			inMesh = inMesh || m.UsesMesh()
			var responses, outside []Response
			if second > 2 {
				responses = both
			}
			if second >= 10 || test.incumbent && second > 2 {
				outside = test.outside
			}
			if m.Step(time.Unix(second, 0), Sighting{}, responses).Granted {
				break
			}
			if inMesh && m.LeaveMesh(outside) {
				inMesh = false
			}
		}
		if second != test.granted || inMesh != test.inMesh {
			t.Errorf("%s: granted in second %d, in the mesh: %t; want %d and %t", name, second, inMesh, test.granted, test.inMesh)
		}
	}
}

// The servers record the proposal, but their responses are lost. Leaving the mesh would cut off the node's pods.
func TestARunningNodeRecognizesItsOwnLostClaim(t *testing.T) {
	m := Move{Machine: "a", Address: "new", Servers: threeServers, Incumbent: true}
	m.Step(time.Unix(1, 0), Sighting{}, []Response{{Machine: "b"}, {Machine: "c"}})
	lost := m.Request().Claim
	m.Step(time.Unix(2, 0), Sighting{}, nil)
	both := []Response{{Machine: "b", Holder: lost}, {Machine: "c", Holder: lost}}
	m.Step(time.Unix(3, 0), Sighting{}, both)
	if m.LeaveMesh(both) {
		t.Error("the node leaves the mesh because of its own claim")
	}
	both[0].Holder = Claim{9, "elsewhere"}
	m.Step(time.Unix(4, 0), Sighting{}, both)
	if !m.LeaveMesh(both) {
		t.Error("the node stays in the mesh after another copy's claim")
	}
}

// Quorum returns the servers that have a quorum without a: a majority of voters, or a confirmed leader.
func TestQuorum(t *testing.T) {
	b := Response{Machine: "b", Voting: true}
	for name, test := range map[string]struct {
		responses []Response
		want      int
	}{
		"an election":         {[]Response{b, {Machine: "c", Voting: true}}, 2},
		"a recovered server":  {[]Response{{Machine: "b", Voting: true, Leads: true}}, 1},
		"a minority":          {[]Response{b, b, {Machine: "a", Voting: true}}, 0},
		"a rebuilding server": {[]Response{b, {Machine: "c"}}, 0},
	} {
		if got := threeServers.Quorum("a", test.responses); len(got) != test.want {
			t.Errorf("%s: got %d servers, want %d", name, len(got), test.want)
		}
	}
}
