package hangs

import (
	"flag"
	"os"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the tables in the manual")

func TestDocsShowTheRows(t *testing.T) {
	const (
		page  = "../../../docs/operate/self-healing.md"
		begin = "<!-- generated from test/e2e/hangs -->\n"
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
		if err := os.WriteFile(page, []byte(before+begin+markdown()+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
	case shown != markdown():
		t.Errorf(`the tables in %s are out of date: run "make docs"`, page)
	}
}
