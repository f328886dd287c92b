//go:build integration && long

package guarantees_test

import (
	"flag"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e/guarantees"
)

var (
	seed     = flag.Uint64("seed", 1, "seed of the order, the victims and the interruption points")
	focus    = flag.String("focus", "", "run only the cases whose SHAPE/EVENT matches this regular expression")
	programs = flag.String("programs", "../../../bin", "directory with the programs to test")
	logs     = flag.String("logs", "../../../.cache/results/guarantees", "directory for the logs of failed cases")
)

// TestGuarantees checks the promises of docs/operate/guarantees.md after each event (an operation or a fault) on
// each shape (a kind of cluster). tables.go lists both. For example, after a power cut every acknowledged write must
// be present, and the cluster must recover. An upgrade must also restart no container.
func TestGuarantees(t *testing.T) {
	guarantees.Run(t, guarantees.Options{Seed: *seed, Focus: *focus, Programs: *programs, Logs: *logs})
}
