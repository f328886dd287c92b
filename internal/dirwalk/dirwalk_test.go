package dirwalk

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

func TestUnsortedVisitsWhatWalkDirDoes(t *testing.T) {
	root := t.TempDir()
	for i := range 3 * batchSize {
		dir := filepath.Join(root, strconv.Itoa(i))
		if err := errors.Join(os.MkdirAll(dir+"/skipped/child", 0o700), os.Symlink(root, dir+"/link")); err != nil {
			t.Fatal(err)
		}
	}
	visits := func(walk func(string, fs.WalkDirFunc) error) map[string]int {
		counts := map[string]int{}
		if err := walk(root, func(path string, _ fs.DirEntry, err error) error {
			counts[path]++
			if filepath.Base(path) == "skipped" {
				return fs.SkipDir
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
		return counts
	}
	if got, want := visits(Unsorted), visits(filepath.WalkDir); !maps.Equal(got, want) {
		t.Errorf("visited %v, want %v", got, want)
	}
}
