//go:build integration && long

package hangs_test

import (
	"flag"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e/hangs"
)

var (
	focus    = flag.String("focus", "", "run only the cases whose ROW/NODES matches this regular expression")
	programs = flag.String("programs", "../../../bin", "directory with the programs to test")
	logs     = flag.String("logs", "../../../.cache/results/hangs", "directory for the logs of failed cases")
	agents   = flag.Int("agents", 36, "how many agents run at a time")
)

// TestHangs injects each fault of docs/operate/self-healing.md, and checks its outcome.
func TestHangs(t *testing.T) {
	hangs.Run(t, hangs.Options{Focus: *focus, Programs: *programs, Logs: *logs, Agents: *agents})
}
