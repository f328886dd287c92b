package volumetar

import (
	"archive/tar"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

const sparseSize = 1 << 30

// sparseArchive has a file with "abc" at offset 4096 and "de" at its end, and then the file "next".
func sparseArchive(t *testing.T) []byte {
	header, stored, err := encodeFileHeader(Entry{Path: "sparse", Type: File, Size: sparseSize}, []extent{{4096, 4099}, {sparseSize - 2, sparseSize}})
	must.Succeed(t, err)
	return slices.Concat(header, []byte("abcde"), padding(stored), archiveOf(t, tar.Header{Name: "next", Size: 1}))
}

func extractNext(t *testing.T, r *Reader) (f *os.File, parts []int, err error) {
	e, err := r.Next()
	must.Succeed(t, err)
	f, err = os.Create(filepath.Join(t.TempDir(), e.Path))
	must.Succeed(t, err)
	t.Cleanup(func() { f.Close() })
	err = r.Extract(t.Context(), f, e.Size, func(n int) error {
		parts = append(parts, n)
		return nil
	})
	return f, parts, err
}

func TestExtractSkipsHoles(t *testing.T) {
	r := NewReader(bytes.NewReader(sparseArchive(t)), &Warnings{})
	f, parts, err := extractNext(t, r)
	must.Succeed(t, err)
	if want := []int{4096, 3, sparseSize - 4101, 2, 0}; !slices.Equal(parts, want) {
		t.Errorf("extracted %d parts, want the lengths %v", len(parts), want)
	}
	for offset, want := range map[int64]string{4095: "\x00abc\x00", sparseSize - 3: "\x00de"} {
		got := make([]byte, len(want))
		if _, err := f.ReadAt(got, offset); err != nil || string(got) != want {
			t.Errorf("at %d: read %q, %v; want %q", offset, got, err, want)
		}
	}
	if e, err := r.Next(); err != nil || e.Path != "next" {
		t.Errorf("the next entry is %q, %v; want next", e.Path, err)
	}
}

func TestExtractRejectsDamagedSparseFiles(t *testing.T) {
	archive := sparseArchive(t)
	truncated, _, _ := bytes.Cut(archive, []byte("cde"))
	if _, _, err := extractNext(t, NewReader(bytes.NewReader(truncated), &Warnings{})); !errors.Is(err, ErrTruncated) {
		t.Errorf("got %v, want ErrTruncated", err)
	}
	wrongMap := bytes.Replace(archive, []byte("4096\n3\n"), []byte("4096\n9\n"), 1)
	if _, _, err := extractNext(t, NewReader(bytes.NewReader(wrongMap), &Warnings{})); err == nil {
		t.Error("a map with more data than its entry was accepted")
	}
}
