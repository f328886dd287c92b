package tree_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

func TestSelectionLimitsAWalk(t *testing.T) {
	host := t.TempDir()
	at := func(name string) string { return filepath.Join(host, name) }
	err := errors.Join(os.MkdirAll(at("shop/data/cache"), 0o755), os.MkdirAll(at("other/db"), 0o755), os.Symlink("../other", at("shop/out")), os.Symlink("shop", at("current")))
	for _, name := range []string{"shop/.env", "shop/data/table", "shop/data/table2", "shop/data/cache/x", "other/db/secret"} {
		err = errors.Join(err, os.WriteFile(at(name), nil, 0o644))
	}
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		selection tree.Selection
		want      []string // nil: it cannot be opened
	}{
		"a directory without its exceptions": {tree.Selection{Path: "data", Except: []string{"cache"}}, []string{".", "table", "table2"}},
		"files with their directories":       {tree.Selection{Path: ".", Files: []string{".env", "data/table", "gone"}}, []string{".", ".env", "data", "data/table"}},
		"no file behind a link":              {tree.Selection{Path: ".", Files: []string{"out/db/secret"}}, []string{".", "out"}},
		"no directory that is a link":        {tree.Selection{Path: "out"}, nil},
		"no directory behind a link":         {tree.Selection{Path: "out/db"}, nil},
		"no directory above the base":        {tree.Selection{Path: "../other"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			c.selection.Base = at("current")
			var got []string
			selected, err := c.selection.Open()
			if err == nil {
				defer selected.Close()
				err = selected.Walk(t.Context(), tree.Scratch{Dir: t.TempDir()}, func(e tree.Entry) error { got = append(got, e.Path); return nil })
			}
			if !slices.Equal(got, c.want) || (err != nil) != (c.want == nil) {
				t.Errorf("the walk reports %q and the error %v, want %q", got, err, c.want)
			}
		})
	}
}
