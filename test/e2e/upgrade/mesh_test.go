//go:build integration && long

package upgrade_test

import (
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestAMeshUpgradesAndReturns takes a WireGuard cluster from an earlier release to this one and
// back. Each step uses the CLI of the release that is running. No container restarts, and no request fails.
func TestAMeshUpgradesAndReturns(t *testing.T) {
	t.Parallel()
	t.Run("previous", func(t *testing.T) { upgradeMeshAndReturn(t, previous(t)) })
	t.Run("without strict-mesh", func(t *testing.T) { upgradeMeshAndReturn(t, previousKubernetes(t)) })
}

func upgradeMeshAndReturn(t *testing.T, oldPrograms string) {
	old := lab.NewReleaseOf(t, oldPrograms, "1.0.0", lab.NoDefect)
	// The cluster has three servers and a worker. startLoad runs pods and sends requests, which check verifies at the
	// end (commandcluster_test.go). The releases' version numbers are only labels.
	c := startInstalledCluster(t, lab.SlowFailureDetection, func(h *lab.Host) { h.Install(old) })
	first := c.Hosts[0]
	first.Troupe("wireguard", "on")
	check := startLoad(t, c, newLaptop(t, c))

	for _, release := range []string{lab.NewRelease(t, "1.1.0", lab.NoDefect), old} {
		t.Log(first.Troupe(upgradeCommand(t, release, "--min-ready=1s")...))
		lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return c.Voters(first, 3) })
		for _, h := range c.Hosts {
			checkRelease(t, h, release)
			startPod(t, first, h.Name)
		}
	}
	check()
}
