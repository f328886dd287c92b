package spill

import (
	"bytes"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// A Space keeps large lists in temporary files instead of memory. A Log is a byte sequence in it, and a Table is a map
// that can also store each distinct text once (Intern).

func newSpace(t *testing.T) *Space {
	dir := t.TempDir()
	s := NewSpace(func() (*os.File, error) { return os.CreateTemp(dir, "") })
	t.Cleanup(s.Close)
	return s
}

// Without a usable file, the data stays in memory: a full disk is when volumes must be moved.
func TestALogKeepsItsBytesWhateverTheDiskDoes(t *testing.T) {
	for name, s := range map[string]*Space{
		"free space": newSpace(t),
		"no file":    NewSpace(func() (*os.File, error) { return nil, os.ErrPermission }),
		"disk full":  NewSpace(func() (*os.File, error) { return os.OpenFile("/dev/full", os.O_RDWR, 0) }),
	} {
		defer s.Close()
		r, log := rand.New(rand.NewPCG(1, 2)), s.NewLog()
		var want []byte
		for round := range 300 {
			if r.IntN(10) == 0 {
				want = want[:r.IntN(len(want)+1)]
				log.Truncate(int64(len(want)))
			}
			data := make([]byte, r.IntN(writeBufferBytes))
			_, _ = rand.NewChaCha8([32]byte{byte(round)}).Read(data)
			log.Append(data)
			want = append(want, data...)
			start := r.IntN(len(want) + 1)
			if got, err := io.ReadAll(log.Reader(int64(start), log.Len())); err != nil || !bytes.Equal(got, want[start:]) {
				t.Fatalf("%s, round %d: read %d bytes, %v; want the last %d", name, round, len(got), err, len(want)-start)
			}
		}
	}
}

// A table keeps only its 200,000 buckets in memory, about 5 MiB, however many keys it has.
func TestATablesMemoryIsBounded(t *testing.T) {
	const keys = 5 * buckets
	before := treetest.LiveHeap()
	table := newSpace(t).NewTable()
	for i := range int64(keys) {
		table.Put(strconv.FormatInt(i, 10), i, -i)
	}
	if held := treetest.LiveHeap() - before; held > 6<<20 {
		t.Errorf("%d keys take %d bytes; want at most 6 MiB", keys, held)
	}
	for i := int64(0); i < keys; i += 101 {
		key := strconv.FormatInt(i, 10)
		if got, _ := table.Get(key); !slices.Equal(got, []int64{i, -i}) || table.Has("x"+key) {
			t.Fatalf("key %s has %v", key, got)
		}
	}
	table.Put("0")
	if got, found := table.Get("0"); len(got) > 0 || !found {
		t.Errorf("a replaced key has %v, %t; want no values, true", got, found)
	}
}

// Texts are stored in chunks of chunkBytes (256), so a path of 4,000 bytes in a known directory adds only its last
// chunk.
func TestTextsShareTheirPrefixes(t *testing.T) {
	table := newSpace(t).NewTable()
	for _, length := range []int{0, 1, chunkBytes, chunkBytes + 1, 4000, 1 << 20} {
		text := strings.Repeat("0123456", length)[:length]
		if ref := table.Intern(text); table.Text(ref) != text || table.Intern(text) != ref || table.Has(text) {
			t.Errorf("a text of %d bytes is not stored once, apart from the keys", length)
		}
	}
	dir, before := strings.Repeat("d/", 2000), table.records.Len()
	for i := range 1000 {
		table.Intern(dir + strconv.Itoa(i))
	}
	if perPath := (table.records.Len() - before) / 1000; perPath > 2*chunkBytes {
		t.Errorf("a path in a deep directory takes %d bytes", perPath)
	}
}

// The long text overflows the write buffer, which forces the key into the file.
func TestATruncatedFileIsAnError(t *testing.T) {
	s := newSpace(t)
	table := s.NewTable()
	table.Put("key")
	ref := table.Intern(strings.Repeat("x", 2*writeBufferBytes))
	if err := s.files[0].Truncate(0); err != nil {
		t.Fatal(err)
	}
	if _, found := table.Get("key"); found || table.Text(ref) != "" || s.Err() == nil {
		t.Errorf("the key was found: %t; the error is %v; want no key, no text and an error", found, s.Err())
	}
}

func TestStaleDataIsNotDecodedAfterAnError(t *testing.T) {
	s := newSpace(t)
	table := s.NewTable()
	ref := table.Intern("text")
	table.Intern(strings.Repeat("x", 2*writeBufferBytes))
	if err := s.files[0].Truncate(0); err != nil {
		t.Fatal(err)
	}
	if table.Text(ref); s.Err() == nil {
		t.Fatal("reading a truncated file succeeded")
	}
	stale := bytes.Repeat([]byte{0x7f}, writeBufferBytes) // decodes as a record of an impossible length
	if _, err := s.files[0].WriteAt(stale, 0); err != nil {
		t.Fatal(err)
	}
	if got := table.Text(ref); got != "" {
		t.Errorf("got %.20q, want no text", got)
	}
}
