package volumetar

import (
	"archive/tar"
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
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
	if want := []int{4096, 3, sparseSize - 4101, 2, 0, 0}; !slices.Equal(parts, want) {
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
	if _, err := NewReader(bytes.NewReader(wrongMap), &Warnings{}).Next(); !errors.Is(err, errSparseMap) {
		t.Error("a map with more data than its entry was accepted")
	}
}

// The file has a long name, more extents than two blocks of the old format hold, and offsets beyond the octal range.
func TestExtractSkipsHolesInEachFormatOfGNUTar(t *testing.T) {
	const extents = 30
	dir, name := t.TempDir(), strings.Repeat("n", 120)
	source, err := os.Create(filepath.Join(dir, name))
	must.Succeed(t, err, os.WriteFile(filepath.Join(dir, "plain"), []byte("x"), 0o600))
	for i := range int64(extents) {
		_, err := source.WriteAt([]byte{byte(i + 1)}, i<<30)
		must.Succeed(t, err)
	}
	must.Succeed(t, source.Truncate(extents<<30), source.Close())
	for _, format := range []string{"gnu", "posix --sparse-version=0.0", "posix --sparse-version=0.1", "posix --sparse-version=1.0"} {
		args := append(strings.Fields("-cS --hard-dereference --format="+format), "-C", dir, "plain", name, name, "plain")
		archive, err := exec.Command("tar", args...).Output()
		must.Succeed(t, err)
		r := NewReader(bytes.NewReader(archive), &Warnings{})
		for range 2 { // leave a file of each kind unread
			_, err := r.Next()
			must.Succeed(t, err)
		}
		f, parts, err := extractNext(t, r)
		if must.Succeed(t, err); len(parts) > 3*extents {
			t.Errorf("%s: extracted %d parts, want one for each extent and hole", format, len(parts))
		}
		for i := range int64(extents) {
			var got [1]byte
			if _, err := f.ReadAt(got[:], i<<30); err != nil || got[0] != byte(i+1) {
				t.Errorf("%s: extent %d has %d, %v; want %d", format, i, got[0], err, i+1)
			}
		}
		if e, err := r.Next(); err != nil || e.Path != "plain" {
			t.Errorf("%s: the next entry is %q, %v; want plain", format, e.Path, err)
		}
	}
}
