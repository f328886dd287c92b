//go:build integration && long

package cluster_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// A witness is a server that only votes, so that either of two main servers can be lost. Each round cuts off the
// leader, or every fourth time the follower, while a client writes through the survivor. The test logs the longest
// pause of the writes.
func TestAWitnessKeepsTheClusterWritable(t *testing.T) {
	t.Parallel()
	// Hosts are the main servers m1 and m2, and the witness m3 (witness_test.go).
	c, witness := startWithWitness(t)
	mains := c.Hosts[:2]
	for round := range 8 {
		var leader *lab.Host
		lab.Eventually(t, e2e.Timeout, "all servers vote, and a main server leads", func() error {
			if leader = c.Leader(witness); leader == witness {
				return fmt.Errorf("%s leads", leader.Name)
			}
			return c.Voters(witness, 3)
		})
		lost := leader
		if round%4 == 3 {
			lost = without(mains, leader)[0]
		}
		survivor := without(mains, lost)[0]
		t.Logf("round %d: %s leads, %s is lost", round, leader.Name, lost.Name)
		// The writer increments a counter. stopAndVerify fails if an acknowledged write is lost (writes_test.go).
		writers := startWriters(t, fmt.Sprint("round", round), survivor)
		writers.awaitProgress("before the failure", survivor)
		c.Net.Cut(lost)
		c.awaitLeader(survivor)
		writers.awaitProgress(lost.Name+" is lost", survivor)
		writers.stopAndVerify()
		c.Net.Heal()
	}

	lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return c.Voters(witness, 3) })
	// The cluster can shrink to one server, but that server must not be the witness.
	mains[0].Troupe("drain", witness.Name)
	mains[0].Troupe("leave", mains[1].Name)
	if _, stderr, code := mains[0].TryTroupe("", "leave", mains[0].Name); code == 0 || !strings.Contains(stderr, "not a witness") {
		t.Errorf("the last main server leaves: %d, %s", code, stderr)
	}
	mains[0].Troupe("leave", witness.Name)
	lab.Eventually(t, e2e.Timeout, "one server remains", func() error { return c.Voters(mains[0], 1) })
}
