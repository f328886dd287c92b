package reachability

import (
	"flag"
	"testing"

	"github.com/troupe-sh/troupe/test/lab/generated"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

var update = flag.Bool("update", false, "rewrite the table in the security model")

// Markdown renders this package's table of which network connections are allowed. The security model must show the
// same.
func TestDocsShowTheTable(t *testing.T) {
	generated.Check(t, *update, repo.Path("docs/security/model.md"), "test/lab/reachability", Markdown())
}
