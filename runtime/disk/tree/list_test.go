package tree_test

import (
	"math/rand"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"testing/quick"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// Each random path shares a prefix with the previous one, as in a real scan, and each entry's other fields occur
// twice. A List stores file metadata compactly in the temporary files of a Space, and must return it unchanged.
func TestListKeepsEveryField(t *testing.T) {
	r := rand.New(rand.NewSource(1))
	roundTrips := func(entries []tree.Entry) bool {
		space := tree.Scratch{Dir: t.TempDir()}.Space()
		defer space.Close()
		list := tree.NewList(space)
		var want, got []tree.Entry
		previous := ""
		for _, e := range append(entries, entries...) {
			e.Path = previous[:r.Intn(len(previous)+1)] + e.Path
			previous = e.Path
			if len(e.Attrs) == 0 {
				e.Attrs = nil
			}
			list.Append(e)
			want = append(want, e)
		}
		for e := range list.All() {
			got = append(got, e)
		}
		return reflect.DeepEqual(got, want) && list.Len() == len(want)
	}
	if err := quick.Check(roundTrips, &quick.Config{MaxCount: 40, Rand: r}); err != nil {
		t.Error(err)
	}
}

// A scan is depth-first, which differs from the order of whole paths for names with bytes below "/". The 111 entries
// are the root, 10 parents and 100 children.
func TestPrecedesIsTheOrderOfAScan(t *testing.T) {
	dir := t.TempDir()
	names := []string{"\x01", "-", ".a", "...", "a", "a b", "a.b", "a0", "ab", "\xff"}
	for _, parent := range names {
		for _, child := range names {
			if err := os.MkdirAll(filepath.Join(dir, parent, child), 0o700); err != nil {
				t.Fatal(err)
			}
		}
	}
	root, err := tree.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	scratch := tree.Scratch{Dir: t.TempDir()}
	space := scratch.Space()
	defer space.Close()
	entries, err := root.Scan(t.Context(), scratch, space)
	if err != nil || entries.Len() != 111 {
		t.Fatalf("scanned %d entries: %v", entries.Len(), err)
	}
	all := slices.Collect(entries.All())
	for i, a := range all {
		for j, b := range all {
			if got := tree.Precedes(a.Path, b.Path); got != (i < j) {
				t.Fatalf("Precedes(%q, %q) = %t", a.Path, b.Path, got)
			}
		}
	}
}
