package mirror

import (
	"bufio"
	"bytes"
	"encoding/gob"
	"io"
	"os"
	"testing"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// The protocol replicates a directory. The sender starts with a greeting, and the receiver responds with an answer that
// announces its list of files. Passes follow, each a sequence of steps (file operations). endConsistent ends a transfer
// that is a point-in-time copy.

// hugeMessage is the start of a gob message that claims to have 4 GiB.
var hugeMessage = []byte{0xfc, 0xff, 0xff, 0xff, 0xff}

// encoded returns values as one gob stream. Each step is followed by its data.
func encoded(f testing.TB, values ...any) []byte {
	f.Helper()
	var out bytes.Buffer
	encoder := gob.NewEncoder(&out)
	for _, v := range values {
		if err := encoder.Encode(v); err != nil {
			f.Fatal(err)
		}
		if s, ok := v.(step); ok && s.Length > 0 && s.Length <= blockSize {
			out.Write(bytes.Repeat([]byte("x"), s.Length))
		}
	}
	return out.Bytes()
}

func ownEntry(path string, mode uint32) *tree.Entry {
	return &tree.Entry{Path: path, Mode: mode, Size: 8, UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}
}

// openConfined returns a tree with "file", "dir" and the links "to-file" and "to-dir", which point outside. The test
// fails if anything outside changes.
func openConfined(t *testing.T) (*tree.Tree, string) {
	t.Helper()
	dir := treetest.Confined(t)
	treetest.Populate(t, dir)
	root, err := tree.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = root.Close() })
	return root, dir
}

// recordedConn replays what a peer sent and discards the responses.
type recordedConn struct{ io.Reader }

func (recordedConn) Write(b []byte) (int, error) { return len(b), nil }
func (recordedConn) Close() error                { return nil }

// Whatever a sender transmits, the receiver writes only inside its tree, and changes a
// consistent copy only after it has committed a complete transfer.
func FuzzReceive(f *testing.F) {
	add := func(passes ...[]byte) {
		stream := append(encoded(f, greeting{Seed: 1}), bytes.Join(passes, nil)...)
		f.Add(stream, false)
		f.Add(stream, true)
	}
	end := encoded(f, step{Op: endConsistent})
	for _, path := range []string{"dir/new", "file", "../new", "to-dir/secret", "to-file"} {
		e := ownEntry(path, unix.S_IFREG|0o644)
		pass := encoded(f, step{Op: opCreate, Entry: e}, step{Op: opWrite, Length: 8}, step{Op: opOverwrite}, step{Op: opFinish, Entry: e}, step{Op: endPass})
		add(pass, end)
		add(pass) // the connection breaks
		add(encoded(f, step{Op: opRemove, Entry: e}, step{Op: endConsistent}))
	}
	add(encoded(f, step{Op: opWrite, Length: 8}, step{Op: endConsistent})) // no file is open
	add(encoded(f, step{Op: opWrite, Length: 1 << 40}))
	add(encoded(f, step{Op: opWrite, Length: -1}))
	add(encoded(f, step{Op: opCreate}))
	add(encoded(f, step{Op: endInconsistent}))
	add(hugeMessage)
	f.Fuzz(func(t *testing.T, stream []byte, consistent bool) {
		root, dir := openConfined(t)
		r := Receiver{Tree: root, Scratch: tree.Scratch{Dir: treetest.MemoryDir(t)}, Version: new("")}
		// This file marks the tree as a consistent copy. The receiver then stages passes in incomingDir, and applies
		// them from committedDir. Version is set only after a complete transfer.
		if consistent {
			if err := os.WriteFile(r.path(consistentFile), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		before := treetest.Describe(t, dir)
		var err error
		treetest.CheckAllocation(t, stream, func() { err = r.Receive(t.Context(), recordedConn{bytes.NewReader(stream)}) })
		exists := func(name string) bool {
			_, err := os.Stat(r.path(name))
			return err == nil
		}
		switch {
		case exists(incomingDir):
			t.Errorf("uncommitted passes were left behind: %v", err)
		case (err == nil) != (*r.Version != ""):
			t.Errorf("the version is %q after the result %v", *r.Version, err)
		case err == nil && exists(committedDir):
			t.Error("a successful transfer was not applied")
		case err != nil && consistent && !exists(committedDir):
			if after := treetest.Describe(t, dir); after != before {
				t.Errorf("a rejected transfer (%v) changed the copy from\n%sto\n%s", err, before, after)
			}
		}
	})
}

// Whatever files a receiver claims to have, the sender leaves its tree unchanged and sends a
// well-formed pass with no data from outside the tree.
func FuzzSend(f *testing.F) {
	root := file{Entry: *ownEntry(".", unix.S_IFDIR|0o755)}
	for _, path := range []string{"file", "dir", "", "../outside/secret", "to-dir/secret", "to-file"} {
		f.Add(encoded(f, answer{Files: 2}, root, file{*ownEntry(path, unix.S_IFREG|0o644), map[int64]xxh3.Uint128{0: {Lo: 1}, -blockSize: {}}}))
	}
	f.Add(encoded(f, answer{Files: 1 << 40}, root))
	f.Add(encoded(f, answer{Files: -1}))
	f.Add(encoded(f, answer{Error: "rejected"}))
	f.Add(hugeMessage)
	f.Fuzz(func(t *testing.T, response []byte) {
		root, dir := openConfined(t)
		before := treetest.Describe(t, dir)
		s := Sender{Tree: root, Memory: &Memory{}, Scratch: tree.Scratch{Dir: t.TempDir()}}
		defer s.Memory.Close()
		var err error
		treetest.CheckAllocation(t, response, func() { err = s.handshake(gob.NewDecoder(bytes.NewReader(response)), io.Discard) })
		if err != nil {
			return
		}
		var sent bytes.Buffer
		if err := s.runPass(t.Context(), &sent); err != nil {
			t.Fatal(err)
		}
		end, err := readPass(bufio.NewReader(&sent), func(_ step, data []byte) error {
			if string(data) == treetest.Secret {
				t.Error("a file outside the tree was sent")
			}
			return nil
		})
		if end != endPass || err != nil {
			t.Errorf("the pass ends with step %d: %v", end, err)
		}
		if after := treetest.Describe(t, dir); after != before {
			t.Errorf("the source changed from\n%sto\n%s", before, after)
		}
	})
}
