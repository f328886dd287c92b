package raftlog

import (
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/internal/must"
)

// Each letter is a server, and a is the leader.
func TestEveryDemotionLeavesAQuorum(t *testing.T) {
	ids := func(letters string) (all []raft.ServerID) {
		for _, letter := range letters {
			all = append(all, raft.ServerID(letter))
		}
		return all
	}
	for _, c := range []struct{ voters, departing, failed, want string }{
		{"ab", "b", "", "b"},
		{"abc", "b", "", "b"},
		{"abc", "c", "c", "c"},
		{"abc", "b", "c", "cb"},
		{"abc", "bc", "c", "cb"},
		{"abc", "abc", "", "bc"},
		{"abcd", "b", "d", "b"},
		{"abcde", "b", "de", "db"},
		{"abcde", "bc", "de", "dbec"},
	} {
		canVote := func(id raft.ServerID) bool { return !strings.Contains(c.failed, string(id)) }
		if got := planDemotions("a", ids(c.voters), ids(c.departing), canVote); !slices.Equal(got, ids(c.want)) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestTheOthersDoNotNeedADepartedServer(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		servers                   int
		leaderDeparts, oneHasDied bool
	}{
		"a follower of two":       {servers: 2},
		"the leader of two":       {servers: 2, leaderDeparts: true},
		"a follower of two alive": {servers: 3, oneHasDied: true},
		"the leader of two alive": {servers: 3, oneHasDied: true, leaderDeparts: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var departing sync.Map
			c := newCluster(t, func(o *Options) {
				o.Departing = func(id string) bool { _, ok := departing.Load(id); return ok }
			})
			c.start(tc.servers)
			stays := c.leader()
			followers := c.followers(stays)
			departs := followers[0]
			if tc.leaderDeparts {
				stays, departs = departs, stays
			}
			if tc.oneHasDied {
				c.kill(followers[1])
			}
			departing.Store(departs.ID(), true)
			must.Eventually(t, waitTimeout, "one voter is left", func() bool { return slices.Equal(stays.voters(), []raft.ServerID{stays.id}) })
			c.write("while it is a non-voter", "1")
			c.awaitConverged()

			if tc.oneHasDied { // autopilot promotes the server that returns, and skips the departing one
				must.Succeed(t, c.open(followers[1], true))
				must.Eventually(t, waitTimeout, "the returned server votes again", func() bool { return stays.isVoter(followers[1].id) })
			}
			if stays.isVoter(departs.id) {
				t.Fatal("the departing server was promoted again")
			}
			c.kill(departs)
			c.write("after it has stopped", "1")
		})
	}
}
