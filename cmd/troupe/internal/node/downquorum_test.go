//go:build linux

package node

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// fakeVotes is the agent of the server b. It reports the lists in turn, and then repeats the last one.
type fakeVotes struct {
	lists   []*messages.MemberList
	refusal error
	removed bool
	marks   int
}

func (f *fakeVotes) Members(context.Context) (*messages.MemberList, error) {
	if f.removed {
		return nil, apierrors.NewConflict(schema.GroupResource{}, "", errors.New("this node was removed"))
	}
	if len(f.lists) == 0 {
		return nil, errors.New("connection refused")
	}
	list := f.lists[0]
	if len(f.lists) > 1 {
		f.lists = f.lists[1:]
	}
	return list, nil
}

func (f *fakeVotes) markNonVoter(context.Context, string) error {
	f.marks++
	return f.refusal
}

func TestAServerGivesUpItsVote(t *testing.T) {
	member := func(node, journal, state, address string) *messages.Member {
		return &messages.Member{Node: node, Journal: journal, State: state, Address: address}
	}
	a, deadA := member("a", "voter", "Ready", "x"), member("a", "voter", "Unknown", "x")
	b, demotedB, deletedB := member("b", "voter", "Ready", "x"), member("b", "follower", "Ready", "x"), member("b", "voter", "Unknown", "")
	type lists = []*messages.MemberList
	list := func(leader string, members ...*messages.Member) *messages.MemberList {
		return &messages.MemberList{Leader: leader, Members: members}
	}
	for name, c := range map[string]struct {
		agent         fakeVotes
		wantErr       string
		wantRequested bool
		wantTimeout   bool
	}{
		"a follower":        {agent: fakeVotes{lists: lists{list("a", a, b), list("a", a, b), list("a", a, demotedB)}}, wantRequested: true},
		"the leader":        {agent: fakeVotes{lists: lists{list("b", a, b), list("", a, b), list("a", a, demotedB)}}, wantRequested: true},
		"after an election": {agent: fakeVotes{lists: lists{list("", a, b), list("a", a, b), list("a", a, demotedB)}}, wantRequested: true},
		"a new server":      {agent: fakeVotes{lists: lists{list("a", a, demotedB)}}, wantRequested: true},
		"a deleted Node":    {agent: fakeVotes{lists: lists{list("a", a, deletedB), list("a", a)}}},
		"a removed server":  {agent: fakeVotes{removed: true}},
		"the only server":   {agent: fakeVotes{lists: lists{list("b", b)}}, wantErr: "only voter"},
		"a cut-off server":  {agent: fakeVotes{lists: lists{list("", deadA, b)}}, wantErr: "does not reach a quorum"},
		"a clone":           {agent: fakeVotes{lists: lists{list("a", a, b)}, refusal: errors.New("outdated copy")}, wantErr: "outdated copy", wantTimeout: true},
		"an older leader":   {agent: fakeVotes{lists: lists{list("a", a, b)}}, wantErr: "older release", wantRequested: true, wantTimeout: true},
		"an empty journal":  {agent: fakeVotes{lists: lists{list("")}}, wantErr: "does not reach a quorum", wantTimeout: true},
		"a hung agent":      {wantErr: "does not respond", wantTimeout: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, began := resignation{node: "b"}, time.Now()
				err := r.run(t.Context(), &c.agent)
				if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
					t.Errorf("got the error %v, want %q", err, c.wantErr)
				}
				if r.requested != c.wantRequested || r.requested && c.agent.marks != 1 {
					t.Errorf("requested: %t, after %d attempts; want %t", r.requested, c.agent.marks, c.wantRequested)
				}
				if timedOut := time.Since(began) == voteTimeout; timedOut != c.wantTimeout {
					t.Errorf("timed out: %t, want %t", timedOut, c.wantTimeout)
				}
			})
		})
	}
}

func TestAPurgeNoticesThatOnlyWitnessesRemain(t *testing.T) {
	member := func(node, journal, role string) *messages.Member {
		return &messages.Member{Node: node, Journal: journal, Roles: []string{"server", role}}
	}
	witness := member("w", "voter", "witness")
	for name, c := range map[string]struct {
		members []*messages.Member
		want    bool
	}{
		"the last regular server":      {[]*messages.Member{member("b", "follower", "node"), witness}, true},
		"the other server has no vote": {[]*messages.Member{member("a", "follower", "node"), member("b", "follower", "node"), witness}, true},
		"another server votes":         {[]*messages.Member{member("a", "voter", "node"), member("b", "follower", "node"), witness}, false},
		"one of two witnesses":         {[]*messages.Member{member("b", "follower", "witness"), witness}, false},
	} {
		if got := leavesOnlyWitnesses(&messages.MemberList{Members: c.members}, "b"); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

func TestThePurgeWarningNamesTheEffectOnTheOthers(t *testing.T) {
	for voters, want := range map[string][]string{
		"b":     {"b is the only voting server", "deletes the cluster's objects"},
		"a b":   {"is not running", "a copy of b", "a has no quorum", "troupe recover", "second cluster"},
		"a b c": {"a copy of b", "needs 2 of the servers a, c", "troupe delete node b", "troupe recover"},
		"":      {"may lose their quorum", "troupe recover"},
	} {
		got := purgeWarning("b", strings.Fields(voters), errNotRunning)
		for _, part := range want {
			if !strings.Contains(got, part) {
				t.Errorf("voters %q: %q lacks %q", voters, got, part)
			}
		}
	}
}

func TestSavedServersOmitRemovedOnes(t *testing.T) {
	dirs := agentdirs.Dirs{Data: t.TempDir()}
	const saved = `{"sequence": 7, "servers": {"2": {"node": "b", "journal": "2"}, "1": {"node": "a", "journal": "1"}}, "former": {"3": {"node": "c"}}}`
	must.Succeed(t, os.Mkdir(filepath.Join(dirs.Data, "pki"), 0o700))
	must.Succeed(t, os.WriteFile(filepath.Join(dirs.Data, "pki", "servers.json"), []byte(saved), 0o600))
	if got := savedServers(dirs); !slices.Equal(got, []string{"a", "b"}) {
		t.Errorf("got %q, want a and b", got)
	}
}
