// Package generated keeps the parts of Markdown pages up to date that derive from the tables of tests.
package generated

import (
	"os"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

// Check fails the test unless the page has the text want between the lines "<!-- generated from SOURCE -->" and
// "<!-- end -->". With update, it writes that text instead.
func Check(t *testing.T, update bool, page, source, want string) {
	t.Helper()
	begin, end := "<!-- generated from "+source+" -->\n", "<!-- end -->\n"
	before, rest, _ := strings.Cut(string(must.Get(os.ReadFile(page))(t)), begin)
	shown, after, found := strings.Cut(rest, end)
	switch {
	case !found:
		t.Fatalf("%s lacks the lines %q and %q", page, begin, end)
	case update:
		must.Succeed(t, os.WriteFile(page, []byte(before+begin+want+end+after), 0o644))
	case shown != want:
		t.Errorf(`%s is out of date: run "make docs"`, page)
	}
}
