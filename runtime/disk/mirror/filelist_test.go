//go:build integration

package mirror

import (
	"bytes"
	"encoding/gob"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// A pair (mirror_test.go) replicates the directory p.from. The sender's Memory caches the receiver's files and block
// hashes. Closing it simulates a restart, after which the receiver must send its list. p.copy(unbroken) runs one copy
// over a reliable connection, and p.expectReplica compares the destination with a listing from treetest.Describe.

// heapSampler records the largest live heap at every MiB that passes through it.
type heapSampler struct {
	io.ReadWriteCloser
	bytes, peak int
}

func (h *heapSampler) Write(b []byte) (int, error) {
	if h.bytes += len(b); h.bytes >= 1<<20 {
		h.bytes, h.peak = 0, max(h.peak, treetest.LiveHeap())
	}
	return h.ReadWriteCloser.Write(b)
}

// Each bulky file has about 3 KiB of names and attributes, so one list in memory would take about 9 MiB.
func TestMemoryDoesNotGrowWithTheNumberOfFiles(t *testing.T) {
	p := newPair(t)
	p.sender.Scratch.Dir = t.TempDir()
	treetest.BulkyFiles(t, p.from, 3000)
	before := treetest.LiveHeap()
	for _, round := range []string{"the first copy", "a copy from the receiver's list"} {
		p.sender.Memory.Close()
		near, far := net.Pipe()
		sender, receiver := &heapSampler{ReadWriteCloser: near}, &heapSampler{ReadWriteCloser: far}
		received := make(chan error)
		go func() { received <- p.receiver.Receive(t.Context(), receiver) }()
		must.Succeed(t, p.sender.Send(t.Context(), sender), <-received)
		during, after := max(sender.peak, receiver.peak)-before, treetest.LiveHeap()-before
		t.Logf("%s holds %d KiB, and %d KiB afterwards", round, during>>10, after>>10)
		if during > 6<<20 || after > 2<<20 {
			t.Error("want at most 6 MiB and 2 MiB")
		}
		p.expectReplica(treetest.Describe(t, p.from))
	}
}

// The log of hashes is rewritten once more than half of it is outdated. With one more round's hashes, it stays within
// three times the blocks of the two files. The static file's hashes must survive, so a chmod sends no content.
func TestOutdatedHashesAreDropped(t *testing.T) {
	const blocks = 10
	p := newPair(t)
	must.Succeed(t, os.WriteFile(p.from+"/static", bytes.Repeat([]byte("x"), blocks*blockSize), 0o600))
	for round := range 8 {
		must.Succeed(t, os.WriteFile(p.from+"/changing", bytes.Repeat([]byte{byte(round + 1)}, blocks*blockSize), 0o600), p.copy(unbroken))
		if stored := p.sender.Memory.files.hashes.log.Len() / hashBytes; stored > 3*2*blocks {
			t.Fatalf("round %d: %d hashes are stored for %d blocks", round, stored, 2*blocks)
		}
	}
	must.Succeed(t, os.Chmod(p.from+"/static", 0o644), p.copy(unbroken))
	if p.sender.Sent != 0 {
		t.Errorf("%d bytes of unchanged content were sent", p.sender.Sent)
	}
	p.expectReplica(treetest.Describe(t, p.from))
}

// The failed copy must leave the replica unchanged, and the next one must recover.
func TestAnUnreadableListFailsTheCopy(t *testing.T) {
	p := newPair(t)
	treetest.BulkyFiles(t, p.from, 150)
	must.Succeed(t, p.copy(unbroken))
	whole := treetest.Describe(t, p.from)
	must.Succeed(t, os.WriteFile(p.from+"/new", nil, 0o600))
	// This closes the temporary files that hold the sender's list.
	p.sender.Memory.files.space.Close()
	if err := p.copy(unbroken); err == nil || !strings.Contains(err.Error(), "temporary file list") {
		t.Errorf("got %v; want an error about the temporary file list", err)
	}
	p.expectReplica(whole)
	must.Succeed(t, p.copy(unbroken))
	p.expectReplica(treetest.Describe(t, p.from))
}

// The directories' names sort differently as whole paths than in a scan.
func TestCopyFromTheReceiversListIsExact(t *testing.T) {
	p, r := newPair(t), rand.New(rand.NewPCG(5, 6))
	for range 40 {
		for _, name := range []string{"-", "x", "x.y", "x/-", "x0"} {
			dir := filepath.Join(p.from, name)
			must.Succeed(t, os.MkdirAll(dir, 0o755))
			treetest.Stir(r, dir, 15)
			if r.IntN(8) == 0 {
				must.Succeed(t, os.RemoveAll(dir))
			}
		}
		p.sender.Memory.Close()
		must.Succeed(t, p.copy(unbroken))
		p.expectReplica(treetest.Describe(t, p.from))
	}
}

// The receiver's response announces two files, whose paths must be strictly ascending.
func TestUnorderedListIsRejected(t *testing.T) {
	for _, second := range []string{"a", "b"} {
		response := encoded(t, answer{Files: 2}, file{Entry: tree.Entry{Path: "b"}}, file{Entry: tree.Entry{Path: second}})
		s := Sender{Memory: &Memory{}}
		if err := s.handshake(gob.NewDecoder(bytes.NewReader(response)), io.Discard); err == nil || !strings.Contains(err.Error(), "out of order") {
			t.Errorf("%q after b: %v; want an error about the order", second, err)
		}
	}
}
