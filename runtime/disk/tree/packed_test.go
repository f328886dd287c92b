package tree_test

import (
	"math/rand"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"testing/quick"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

func TestPackingKeepsEveryField(t *testing.T) {
	length := 0
	roundTrips := func(e tree.Entry) bool {
		e.Path, e.SameAs = strings.Repeat(e.Path, length%30), strings.Repeat("x", length)
		length++
		if len(e.Attrs) == 0 {
			e.Attrs = nil
		}
		packed := e.Pack()
		return reflect.DeepEqual(packed.Unpack(), e) && packed == e.Pack() && packed.HasContent() == e.HasContent()
	}
	if err := quick.Check(roundTrips, &quick.Config{MaxCount: 400, Rand: rand.New(rand.NewSource(1))}); err != nil {
		t.Error(err)
	}
}

func TestMemoryDoesNotGrowWithTheLengthOfPaths(t *testing.T) {
	const files = 5000
	dir := t.TempDir()
	treetest.LongLinks(t, dir, files)
	root, err := tree.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	before := treetest.LiveHeap()
	var visited, held int
	err = root.Walk(t.Context(), func(tree.Entry) error {
		visited++
		if visited == files {
			held = treetest.LiveHeap() - before
		}
		return nil
	})
	if err != nil || visited < files || held > 100*files {
		t.Errorf("Walk holds %d bytes for %d files: %v", held, visited, err)
	}
	entries, err := root.Scan(t.Context())
	if held := treetest.LiveHeap() - before; err != nil || entries.Len() != visited || held > 100*files {
		t.Errorf("Scan holds %d bytes for %d files: %v", held, entries.Len(), err)
	}
	runtime.KeepAlive(entries)
}
