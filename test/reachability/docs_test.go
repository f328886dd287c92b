package reachability

import (
	"flag"
	"os"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the table in the security model")

// Markdown renders this package's table of which network connections are allowed. The security model must show the
// same.
func TestDocsShowTheTable(t *testing.T) {
	const (
		page  = "../../docs/security/model.md"
		begin = "<!-- generated from test/reachability -->\n"
		end   = "<!-- end -->\n"
	)
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, _ := strings.Cut(string(text), begin)
	shown, after, found := strings.Cut(rest, end)
	switch {
	case !found:
		t.Fatalf("%s lacks the lines %q and %q", page, begin, end)
	case *update:
		if err := os.WriteFile(page, []byte(before+begin+Markdown()+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
	case shown != Markdown():
		t.Errorf(`the table in %s is out of date: run "make docs"`, page)
	}
}
