package architecture

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/lab/repo"
)

var (
	link = regexp.MustCompile(`\]\(([\w./-]*)(?:#([^)]*))?\)`)
	code = regexp.MustCompile("(?s)```go\n.*?```|`[^`\n]*`")
	// repoPath matches a repository path in backticks.
	repoPath = regexp.MustCompile("`((?:actors|agent|api|apiserver|cluster|cmd|deploy|dns|docs|examples|messages|netproxy|runtime|sdk|test)/[\\w./-]+)`")
	// notRepoPaths match repoPath, but are actor paths or files in the data directory.
	notRepoPaths = map[string]bool{"cluster/link": true, "cluster/gate": true, "api/ca.crt": true}
)

var notInAnchor = regexp.MustCompile(`^#+ |[^\w -]`)

// hasHeading reports whether the page is readable and has a heading with that anchor.
func hasHeading(page, anchor string) bool {
	text, _ := os.ReadFile(page)
	for line := range strings.Lines(strings.ToLower(string(text))) {
		if line[0] == '#' && strings.ReplaceAll(notInAnchor.ReplaceAllString(line, ""), " ", "-") == anchor {
			return true
		}
	}
	return false
}

// TestDocsLinksAndPathsExist checks the manual's links and paths against the repository.
func TestDocsLinksAndPathsExist(t *testing.T) {
	root := repo.Path(".")
	pages, err := filepath.Glob(root + "/docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, more := range []string{"/*.md", "/*/README.md", "/docs/*/*.md", "/docs/internals/adr/*.md", "/test/results/*.md", "/examples/*/README.md", "/test/*/*/README.md"} {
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
		checkExists := func(reference, path string) {
			if _, err := os.Stat(path); err != nil {
				t.Errorf("%s names %s, which is not there", strings.TrimPrefix(page, root+"/"), reference)
			}
		}
		for _, m := range link.FindAllStringSubmatch(code.ReplaceAllString(string(text), ""), -1) {
			target := filepath.Join(filepath.Dir(page), cmp.Or(m[1], filepath.Base(page)))
			checkExists(m[1], target)
			if m[2] != "" && !hasHeading(target, m[2]) {
				t.Errorf("%s links to %s#%s, which is not a heading", strings.TrimPrefix(page, root+"/"), m[1], m[2])
			}
		}
		for _, m := range repoPath.FindAllStringSubmatch(string(text), -1) {
			if !notRepoPaths[m[1]] {
				checkExists(m[1], filepath.Join(root, m[1]))
			}
		}
	}
}
