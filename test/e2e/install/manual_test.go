//go:build integration

package install_test

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	link = regexp.MustCompile(`\]\(([^)#]+)[^)]*\)`)
	// goCode is a block of Go, where a call of a generic function looks like a link.
	goCode = regexp.MustCompile("(?s)```go\n.*?```")
)

// Every relative link in the packaged manual has a target.
func TestTheManualOfThePackage(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	// This builds a deb with an arbitrary version into m.dir/media (package_test.go).
	m.build("0~1")
	root := t.TempDir()
	packed, err := filepath.Glob(filepath.Join(m.dir, "media", "*.deb"))
	if err != nil || len(packed) != 1 {
		t.Fatalf("want one package, got %v, %v", packed, err)
	}
	if out, err := exec.Command("dpkg-deb", "-x", packed[0], root).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	links := 0
	err = filepath.WalkDir(filepath.Join(root, "usr/share/doc/troupe"), func(page string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(page) != ".md" {
			return err
		}
		text, err := os.ReadFile(page)
		if err != nil {
			return err
		}
		for _, l := range link.FindAllStringSubmatch(goCode.ReplaceAllString(string(text), ""), -1) {
			if strings.Contains(l[1], "://") || strings.Contains(l[1], "*") { // skip URLs, and code patterns that look like links
				continue
			}
			links++
			if _, err := os.Stat(filepath.Join(filepath.Dir(page), l[1])); err != nil {
				t.Errorf("%s: %v", strings.TrimPrefix(page, root), err)
			}
		}
		return nil
	})
	// The lower bound only shows that the manual was found.
	if err != nil || links < 20 {
		t.Fatalf("checked %d links, want at least 20: %v", links, err)
	}
}
