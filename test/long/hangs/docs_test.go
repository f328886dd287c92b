package hangs

import (
	"flag"
	"testing"

	"github.com/troupe-sh/troupe/test/lab/generated"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

var update = flag.Bool("update", false, "rewrite the tables in the manual and the test results")

func TestDocsShowTheRows(t *testing.T) {
	generated.Check(t, *update, repo.Path("docs/operate/self-healing.md"), "test/long/hangs", outcomeTables())
	generated.Check(t, *update, repo.Path("test/results/self-healing.md"), "test/long/hangs", methodTables())
}
