package tree_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// linkMany creates n names of about 250 bytes in dir.
func linkMany(t *testing.T, dir string, n int) {
	name := func(i int) string { return fmt.Sprintf("%s/%d-%0240d", dir, i, 0) }
	err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(name(0), nil, 0o600))
	for i := 1; i < n && err == nil; i++ {
		err = os.Link(name(0), name(i))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Each tree has at least 2 MiB of paths. The counts include the root, and LongLinks puts its 3,500-byte paths below 14
// nested directories.
func TestAWalksMemoryDoesNotGrowWithTheTree(t *testing.T) {
	for name, fill := range map[string]func(dir string) (entries int){
		"long paths":       func(dir string) int { treetest.LongLinks(t, dir, 5000); return 5000 + 15 },
		"a huge directory": func(dir string) int { linkMany(t, dir, 20_000); return 20_000 + 1 },
		"nested large directories": func(dir string) int {
			for range 10 {
				dir = filepath.Join(dir, "-") // precedes its siblings
				linkMany(t, dir, 1000)
			}
			return 10*1001 + 1
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			want := fill(dir)
			root, err := tree.Open(dir)
			if err != nil {
				t.Fatal(err)
			}
			defer root.Close()
			before := treetest.LiveHeap()
			var visited, held int
			var previous string
			err = root.Walk(t.Context(), tree.Scratch{Dir: t.TempDir()}, func(e tree.Entry) error {
				if visited > 0 && !tree.Precedes(previous, e.Path) {
					return fmt.Errorf("%s follows %s", e.Path, previous)
				}
				previous = e.Path
				if visited++; visited%1000 == 0 {
					held = max(held, treetest.LiveHeap()-before)
				}
				return nil
			})
			if err != nil || visited != want || held > 1<<20 {
				t.Errorf("Walk holds %d bytes for %d of %d entries: %v; want all entries within 1 MiB", held, visited, want, err)
			}
		})
	}
}
