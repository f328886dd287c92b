//go:build integration && long

package guarantees_test

import (
	"testing"

	"github.com/troupe-sh/troupe/test/long/guarantees"
)

// TestGuarantees checks the promises of docs/operate/guarantees.md after each event (an operation or a fault) on
// each shape (a kind of cluster). tables.go lists both. For example, after a power cut every acknowledged write must
// be present, and the cluster must recover. An upgrade must also restart no container.
func TestGuarantees(t *testing.T) {
	guarantees.Run(t)
}
