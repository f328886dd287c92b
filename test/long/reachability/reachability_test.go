//go:build integration && long

package reachability_test

import (
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/test/lab/harness"
	"github.com/troupe-sh/troupe/test/lab/hostsoftware"
	"github.com/troupe-sh/troupe/test/lab/reachability"
)

// TestReachability sends real packets for each cell of the table in test/lab/reachability, which says who may reach
// what. It does so for each mode (a kind of pod network): first alone, and then beside the firewall rules and
// routes of other host software, such as Docker or a VPN.
func TestReachability(t *testing.T) {
	t.Parallel()
	var names []string
	for _, mode := range reachability.Modes {
		names = append(names, caseNames(mode)...)
	}
	selected := harness.Select(t, names, func(name string) string { return name })
	for _, mode := range reachability.Modes {
		if slices.ContainsFunc(caseNames(mode), func(name string) bool { return slices.Contains(selected, name) }) {
			t.Run(string(mode), func(t *testing.T) { checkMode(t, mode) })
		}
	}
}

const withoutPolicies, withPolicies = "alone/without-policies", "alone/with-policies"

// caseNames returns the names that FOCUS matches for a mode.
func caseNames(mode reachability.Mode) []string {
	prefix := string(mode) + "/"
	names := []string{prefix + withoutPolicies, prefix + withPolicies}
	for _, program := range hostsoftware.All {
		names = append(names, prefix+program.Name)
	}
	return names
}

func checkMode(t *testing.T, mode reachability.Mode) {
	t.Parallel()
	runIfSelected := func(name string, check func(*testing.T)) {
		if harness.Focus().MatchString(string(mode) + "/" + name) {
			t.Run(name, check)
		}
	}
	c, expectations := newCluster(t, mode), reachability.Expectations(mode)
	c.start()
	runIfSelected(withoutPolicies, func(t *testing.T) { c.check(t, c.probes(expectations)) })
	c.startIsolatedPods()
	runIfSelected(withPolicies, func(t *testing.T) { c.checkEveryCell(t, expectations) })
	for _, program := range hostsoftware.All {
		runIfSelected(program.Name, func(t *testing.T) {
			if program.ServiceProxy && mode == reachability.OtherProxy {
				t.Skip("this mode already runs kube-proxy, and a node can have only one Service proxy")
			}
			c.checkBeside(t, program)
		})
	}
}
