package tree_test

import (
	"math/rand"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"testing/quick"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

func TestListKeepsEveryField(t *testing.T) {
	r := rand.New(rand.NewSource(1))
	roundTrips := func(entries []tree.Entry) bool {
		var list tree.List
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
		for _, e := range list.All() {
			got = append(got, e)
		}
		return reflect.DeepEqual(got, want) && list.Len() == len(want)
	}
	if err := quick.Check(roundTrips, &quick.Config{MaxCount: 40, Rand: r}); err != nil {
		t.Error(err)
	}
}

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
	entries, err := root.Scan(t.Context())
	if err != nil || entries.Len() != 111 {
		t.Fatalf("scanned %d entries: %v", entries.Len(), err)
	}
	for i, a := range entries.All() {
		for j, b := range entries.All() {
			if got := tree.Precedes(a.Path, b.Path); got != (i < j) {
				t.Fatalf("Precedes(%q, %q) = %t", a.Path, b.Path, got)
			}
		}
	}
}
