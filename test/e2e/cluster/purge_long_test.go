//go:build integration && long

package cluster_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// purge runs "troupe down --purge" on h, and returns its standard error.
func purge(t *testing.T, h *lab.Host) string {
	t.Helper()
	out, stderr, code := h.TryTroupe("", append([]string{"down", "--purge", "--grace=1s"}, h.DirFlags()...)...)
	if code != 0 || !strings.Contains(out, "everything removed") {
		t.Fatalf("purge of %s: exit code %d\n%s%s", h.Name, code, out, stderr)
	}
	return stderr
}

func TestAPurgeLeavesTheOtherServerItsAPI(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		servers                  int
		purgeLeader, deleteFirst bool
	}{
		"a follower":                    {servers: 2},
		"the leader":                    {servers: 2, purgeLeader: true},
		"a server whose Node is gone":   {servers: 2, purgeLeader: true, deleteFirst: true},
		"while the third server is off": {servers: 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := e2e.StartCluster(t, tc.servers, 0)
			stays := c.Leader(c.Hosts[0])
			followers := slices.DeleteFunc(slices.Clone(c.Hosts), func(h *lab.Host) bool { return h == stays })
			purged := followers[0]
			if tc.purgeLeader {
				stays, purged = purged, stays
			}
			for _, third := range followers[1:] {
				third.Down()
			}
			if tc.deleteFirst {
				purged.Troupe("delete", "node", purged.Name, "--wait=false")
			}
			if stderr := purge(t, purged); strings.Contains(stderr, "Warning") {
				t.Errorf("the server has kept its vote: %s", stderr)
			}
			stays.Troupe("create", "configmap", "after")
			if !tc.deleteFirst {
				stays.Troupe("delete", "node", purged.Name) // the purge has left it
			}
			for _, third := range followers[1:] {
				third.Up()
			}
			lab.Eventually(t, e2e.Timeout, "all remaining servers vote", func() error { return c.Voters(stays, tc.servers-1) })
		})
	}
}

func TestEveryNodeNamesTheMissingServer(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 2, 1)
	server, lost, worker := c.Hosts[0], c.Hosts[1], c.Hosts[2]
	lost.Down()
	if stderr := purge(t, lost); !strings.Contains(stderr, server.Name+" has no quorum") || !strings.Contains(stderr, "troupe recover") {
		t.Errorf("the purge of a stopped server does not warn: %s", stderr)
	}
	for _, h := range []*lab.Host{server, worker} {
		for _, command := range [][]string{{"members"}, {"why", "-A"}, {"why", "--cluster"}, append([]string{"doctor"}, h.DirFlags()...)} {
			lab.Eventually(t, e2e.Timeout, command[0]+" explains it on "+h.Name, func() error {
				out, stderr, _ := h.TryTroupe("", command...)
				for _, want := range []string{"server " + lost.Name + " does not respond", "troupe recover", "second cluster"} {
					if !strings.Contains(out+stderr, want) {
						return fmt.Errorf("%q lacks %q:\n%s%s", command, want, out, stderr)
					}
				}
				return nil
			})
		}
	}
}
