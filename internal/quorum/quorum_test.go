package quorum

import (
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/messages"
)

func TestOnlyVotersCount(t *testing.T) {
	v := VotersOf(&messages.MemberList{Members: []*messages.Member{
		{Node: "a", Journal: "voter", State: "NotReady"},
		{Node: "b", Journal: "voter", State: "Unknown,SchedulingDisabled"},
		{Node: "non-voter", Journal: "follower", State: "Unknown"},
		{Node: "worker", State: "Unknown"},
	}})
	if !slices.Equal(v.All, []string{"a", "b"}) || !slices.Equal(v.Missing, []string{"b"}) {
		t.Errorf("got %+v, want the voters a and b, of which b is missing", v)
	}
}

func TestRecoveryIsAdvisedOnlyWithoutAQuorum(t *testing.T) {
	for _, c := range []struct {
		all, missing, wantCause string
		wantRecover             bool
	}{
		{"", "", "has not received", false},
		{"a b c", "", "all servers respond", false},
		{"a b c", "c", "server c does not respond to this node, but", false},
		{"a b", "b", "server b does not respond to this node, and an election needs 2 of 2", true},
		{"a b c", "b c", "servers b, c do not respond to this node, and an election needs 2 of 3", true},
		{"a b c d", "c d", "needs 3 of 4", true},
		{"a", "a", "server a does not respond", true},
	} {
		cause, remedy := Voters{All: strings.Fields(c.all), Missing: strings.Fields(c.missing)}.ExplainNoLeader()
		advisesRecover := strings.Contains(remedy, "troupe recover")
		if !strings.Contains(cause, c.wantCause) || advisesRecover != c.wantRecover || strings.Contains(remedy, RecoveryRisk) != c.wantRecover {
			t.Errorf("%+v: got the cause %q and the remedy %q", c, cause, remedy)
		}
	}
}
