package architecture

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/lab/repo"
)

// TestTheQuickListNamesTestsThatRun keeps a renamed or retagged test from silently leaving
// the gate: a pattern that matches nothing does not fail "go test". The gate is the set of checks that a change must
// pass. core.txt and quick.txt list its end-to-end tests, as lines of "PACKAGE TEST CAPABILITY".
func TestTheQuickListNamesTestsThatRun(t *testing.T) {
	read := func(name string) string {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	for line := range strings.Lines(read(repo.Path("test/e2e/core.txt")) + read(repo.Path("test/e2e/quick.txt"))) {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(line, "#") {
			continue
		}
		files, err := filepath.Glob(filepath.Join(repo.Path("test/e2e"), fields[0], "*_test.go"))
		if err != nil || len(fields) < 3 {
			t.Fatalf("%q: want a package, a test and a capability", line)
		}
		if !slices.ContainsFunc(files, func(file string) bool {
			source := read(file)
			return strings.HasPrefix(source, "//go:build integration\n") && strings.Contains(source, "\nfunc "+fields[1]+"(")
		}) {
			t.Errorf(`test/e2e/%s has no %s with only the build tag "integration"`, fields[0], fields[1])
		}
	}
}
