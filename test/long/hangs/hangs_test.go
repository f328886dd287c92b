//go:build integration && long

package hangs_test

import (
	"flag"
	"testing"

	"github.com/troupe-sh/troupe/test/long/hangs"
)

var agents = flag.Int("agents", 36, "how many agents run at a time")

// TestHangs injects each fault of docs/operate/self-healing.md, and checks its outcome.
func TestHangs(t *testing.T) {
	hangs.Run(t, *agents)
}
