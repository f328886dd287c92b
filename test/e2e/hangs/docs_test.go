package hangs

import (
	"flag"
	"testing"

	"github.com/troupe-sh/troupe/test/lab/generated"
)

var update = flag.Bool("update", false, "rewrite the tables in the manual and the test results")

func TestDocsShowTheRows(t *testing.T) {
	generated.Check(t, *update, "../../../docs/operate/self-healing.md", "test/e2e/hangs", outcomeTables())
	generated.Check(t, *update, "../../../test/results/self-healing.md", "test/e2e/hangs", methodTables())
}
