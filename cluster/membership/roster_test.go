package membership

import (
	"slices"
	"testing"
)

// A Roster indexes the members by name (Named) and TLS address (Serving). Among duplicates the first wins: twin has b's
// name and a's TLS address. newMembership (transport_test.go) returns a Membership and the fake directory d that lists
// its members. Address is a member's port for actor messages.
func TestTheRosterFollowsTheMembers(t *testing.T) {
	a := Member{Node: "a", Address: "a:1", TLS: "a:2", Roles: []string{Server}}
	b, twin := Member{Node: "b", Address: "b:1"}, Member{Node: "b", Address: "c:1", TLS: "a:2"}
	m, d, _ := newMembership(a, b, twin)
	before := m.Roster()
	if m.Roster() != before {
		t.Error("the roster was rebuilt without a change")
	}
	if got, _ := before.Named("b"); !got.Equal(b) {
		t.Errorf("got %+v, want the first member named b", got)
	}
	if got, _ := before.Serving("a:2"); !got.Equal(a) {
		t.Errorf("got %+v at a's address, want a", got)
	}
	if got, is := before.Serving(""); is {
		t.Errorf("the empty address matches %+v", got)
	}
	if got := m.Servers(); !slices.Equal(got, []string{"a"}) {
		t.Errorf("the servers are %v, want a", got)
	}
	d.members = []Member{b, twin, {Node: "d", Address: "d:1"}}
	if got := m.Servers(); len(got) > 0 {
		t.Errorf("the servers are still %v", got)
	}
	// a has left. The connections to d and to an unknown address have broken.
	if got := lostNodes(before, m.Roster(), []string{"x:1", "d:1"}); !slices.Equal(got, []string{"a", "d"}) {
		t.Errorf("lost %v, want a and d", got)
	}
}
