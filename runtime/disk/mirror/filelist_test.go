//go:build integration

package mirror

import (
	"bytes"
	"encoding/gob"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// heapSampler discards its input, and records the largest live heap at any write.
type heapSampler struct{ peak int }

func (h *heapSampler) Write(b []byte) (int, error) {
	h.peak = max(h.peak, treetest.LiveHeap())
	return len(b), nil
}

func TestManyNamesTakeLittleMemory(t *testing.T) {
	const names = 20_000 // enough to fill the write buffer, so that the heap is sampled in the middle of a pass
	p := newPair(t)
	name := func(i int) string { return fmt.Sprint(p.from, "/", i) }
	for i := range names {
		if i < 10 {
			must(t, os.WriteFile(name(i), []byte("data"), 0o600))
		} else {
			must(t, os.Link(name(i%10), name(i)))
		}
	}
	before := treetest.LiveHeap()
	var heap heapSampler
	must(t, p.sender.handshake(gob.NewDecoder(bytes.NewReader(encoded(t, answer{}))), io.Discard), p.sender.runPass(t.Context(), &heap))
	for i := range 10 { // the second pass re-creates every link
		must(t, os.Remove(name(i)))
	}
	must(t, p.sender.runPass(t.Context(), &heap))
	during, after := (heap.peak-before-bufferSize-blockSize)/names, (treetest.LiveHeap()-before)/names
	runtime.KeepAlive(p)
	t.Logf("bytes per name: %d during a pass, %d afterwards", during, after)
	if during > 150 || after > 50 {
		t.Error("want at most 150 and 50")
	}
}

// The directories' names sort differently as whole paths than in a scan.
func TestCopyFromTheReceiversListIsExact(t *testing.T) {
	p, r := newPair(t), rand.New(rand.NewPCG(5, 6))
	for range 40 {
		for _, name := range []string{"-", "x", "x.y", "x/-", "x0"} {
			dir := filepath.Join(p.from, name)
			must(t, os.MkdirAll(dir, 0o755))
			treetest.Stir(r, dir, 15)
			if r.IntN(8) == 0 {
				must(t, os.RemoveAll(dir))
			}
		}
		*p.sender.Memory = Memory{}
		must(t, p.copy(unbroken))
		p.has(treetest.Describe(t, p.from))
	}
}

func TestUnorderedListIsRejected(t *testing.T) {
	for _, second := range []string{"a", "b"} {
		response := encoded(t, answer{Files: 2}, file{Entry: tree.Entry{Path: "b"}}, file{Entry: tree.Entry{Path: second}})
		s := Sender{Memory: &Memory{}}
		if err := s.handshake(gob.NewDecoder(bytes.NewReader(response)), io.Discard); err == nil || !strings.Contains(err.Error(), "out of order") {
			t.Errorf("%q after b: %v", second, err)
		}
	}
}
