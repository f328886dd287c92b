package law

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	link = regexp.MustCompile(`\]\(([\w./-]+)(?:#[^)]*)?\)`)
	code = regexp.MustCompile("(?s)```go\n.*?```|`[^`\n]*`")
	// named is a path of this repository in a text.
	named = regexp.MustCompile("`((?:actors|agent|api|apiserver|cluster|cmd|deploy|dns|docs|examples|messages|netproxy|runtime|sdk|test)/[\\w./-]+)`")
	// others look like one: actors, and a file below an agent's data directory.
	others = map[string]bool{"cluster/link": true, "cluster/gate": true, "api/ca.crt": true}
)

// TestWhatTheDocsNameIsThere holds the manual's links and paths against the tree.
func TestWhatTheDocsNameIsThere(t *testing.T) {
	root := "../.."
	pages, err := filepath.Glob(root + "/docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, more := range []string{"/*.md", "/docs/*/*.md", "/docs/internals/adr/*.md", "/test/results/*.md", "/examples/*/README.md", "/test/*/README.md"} {
		found, err := filepath.Glob(root + more)
		if err != nil {
			t.Fatal(err)
		}
		pages = append(pages, found...)
	}
	if len(pages) < 15 {
		t.Fatalf("only %d pages", len(pages))
	}
	for _, page := range pages {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		missing := func(said, path string) {
			if _, err := os.Stat(path); err != nil {
				t.Errorf("%s names %s, which is not there", strings.TrimPrefix(page, root+"/"), said)
			}
		}
		for _, m := range link.FindAllStringSubmatch(code.ReplaceAllString(string(text), ""), -1) {
			missing(m[1], filepath.Join(filepath.Dir(page), m[1]))
		}
		for _, m := range named.FindAllStringSubmatch(string(text), -1) {
			if !others[m[1]] {
				missing(m[1], filepath.Join(root, m[1]))
			}
		}
	}
}
