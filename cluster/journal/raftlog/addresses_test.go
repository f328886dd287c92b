package raftlog

import (
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

// Raft members are identified by ID, because their addresses can change or be reused, as with DHCP. Options.Known
// reports where each was last seen. The fixture is in cluster_test.go; c.open(s, true) starts a server that waits to be
// added, and an empty s.address makes it pick a new one. With false, it restarts a member. c.start(n) starts n voters,
// c.add and c.join ask the leader to add a server, and c.awaitAddresses waits until the Raft configuration has every
// server's actual address.

func TestServersThatExchangeAddressesKeepTheirVotes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	rotate := func(servers []*server) {
		for _, s := range servers {
			c.kill(s)
		}
		c.mu.Lock()
		for _, s := range servers[1:] {
			servers[0].address, s.address = s.address, servers[0].address
		}
		c.mu.Unlock()
		for _, s := range servers {
			must.Succeed(t, c.open(s, false))
		}
		c.awaitAddresses()
		if voters := c.leader().voters(); len(voters) != 3 {
			t.Fatalf("after %d servers exchanged addresses, the voters are %v, want all three", len(servers), voters)
		}
		c.write("a", servers[0].address)
		c.awaitConverged()
	}
	rotate(c.followers(c.leader()))
	rotate(c.all())
}

func TestANewServerAtAMembersAddressDoesNotReplaceIt(t *testing.T) {
	t.Parallel()
	c := newCluster(t, func(o *Options) { o.Known = nil })
	c.start(3)
	moved := c.followers(c.leader())[0]
	c.kill(moved)
	added := c.server()
	added.address, moved.address = moved.address, ""
	must.Succeed(t, c.open(added, true))
	c.add(added)
	must.Eventually(t, waitTimeout, "the new server votes", func() bool { return c.leader().isVoter(added.id) })
	if !c.leader().isVoter(moved.id) {
		t.Fatal("the server that had the address has lost its vote")
	}
	must.Succeed(t, c.open(moved, false))
	c.add(moved)
	c.awaitAddresses()
	c.write("a", "1")
	c.awaitConverged()
}

// The request names a wrong address, the leader's own. The leader must use the one from Options.Known.
func TestAServerIsAddedAtItsLastSeenAddress(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(1)
	outdated, added := c.leader().address, c.server()
	must.Succeed(t, c.open(added, true))
	must.Succeed(t, c.join(added.ID(), outdated))
	c.awaitAddresses()
}
