package volumetar

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"
)

func archiveOf(t testing.TB, headers ...tar.Header) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range headers {
		if err := w.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(bytes.Repeat([]byte("x"), int(h.Size))); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func readAll(archive io.Reader, warnings *Warnings) (all []Entry, err error) {
	for r := NewReader(archive, warnings); ; {
		e, err := r.Next()
		if err == io.EOF {
			return all, nil
		}
		if err != nil {
			return all, err
		}
		all = append(all, e)
	}
}

func sample(t testing.TB) []byte {
	return archiveOf(t, tar.Header{Name: "./", Typeflag: tar.TypeDir}, tar.Header{Name: "a", Size: 1024}, tar.Header{Name: strings.Repeat("b", 200), Size: 700}, tar.Header{Name: "c"})
}

func TestEveryTruncationIsNoticed(t *testing.T) {
	archive := sample(t)
	for n := range archive {
		if _, err := readAll(iotest.DataErrReader(bytes.NewReader(archive[:n])), &Warnings{}); !errors.Is(err, ErrTruncated) {
			t.Fatalf("%d of %d bytes: %v, want ErrTruncated", n, len(archive), err)
		}
	}
	if all, err := readAll(iotest.DataErrReader(bytes.NewReader(archive)), &Warnings{}); err != nil || len(all) != 4 {
		t.Errorf("the whole archive: %v, %v; want 4 entries", all, err)
	}
}

func TestRefusedArchives(t *testing.T) {
	for want, archive := range map[string][]byte{
		`"../a": its name is absolute`:      archiveOf(t, tar.Header{Name: "../a"}),
		`"a/../../b": its name is absolute`: archiveOf(t, tar.Header{Name: "a/../../b"}),
		`"/a": its name is absolute`:        archiveOf(t, tar.Header{Name: "/a"}),
		"hard link is absolute":             archiveOf(t, tar.Header{Name: "a", Typeflag: tar.TypeLink, Linkname: "../b"}),
		"the root must be a directory":      archiveOf(t, tar.Header{Name: ".", Typeflag: tar.TypeSymlink, Linkname: "b"}),
		"out of range":                      archiveOf(t, tar.Header{Name: "a", Uid: -1}),
		"1 to 4095 bytes":                   archiveOf(t, tar.Header{Name: strings.Repeat("a/", 3000) + "a"}),
		"neither incremental":               archiveOf(t, tar.Header{Name: "a", Typeflag: 'D'}),
		"has no files":                      make([]byte, 10240),
		"after its end marker":              append(sample(t), sample(t)...),
		"not a tar archive":                 bytes.Repeat([]byte("SELECT 1;\n"), 100),
	} {
		if _, err := readAll(bytes.NewReader(archive), &Warnings{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// tar programs store ACLs as text, which the reader converts to the kernel's attribute: a version, then each entry's
// tag, permissions and ID. An ACL that names a user without a numeric ID is dropped with a warning.
func TestTextACLs(t *testing.T) {
	const want = "\x02\x00\x00\x00" + "\x01\x00\x06\x00\xff\xff\xff\xff" + "\x02\x00\x05\x00\xe8\x03\x00\x00" +
		"\x04\x00\x04\x00\xff\xff\xff\xff" + "\x10\x00\x05\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"
	for text, want := range map[string]string{
		"user::rw-\nuser:1000:r-x\ngroup::r--\nmask::r-x\nother::---\n": want,
		"user::rw-,group::r--,other::---,user:www:r-x:1000,mask::r-x":   want,
		"user::rw-\nuser:www:r-x\ngroup::r--\nmask::r-x\nother::---\n":  "",
	} {
		var warnings Warnings
		all, err := readAll(bytes.NewReader(archiveOf(t, tar.Header{Name: "a", PAXRecords: map[string]string{"SCHILY.acl.access": text}})), &warnings)
		if err != nil || all[0].Attrs[AccessACL] != want || (want == "") != (len(warnings.Lines()) == 1) {
			t.Errorf("ACL %q: got error %v, attributes %q, warnings %q", text, err, all[0].Attrs, warnings.Lines())
		}
	}
}

// The file has data in every second one of its first 60 pages. extentsOf must merge these 30 extents to meet a limit.
func TestSparseFileWithManyHoles(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "sparse"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	const size = 8 << 20
	for i := range int64(30) {
		_, writeErr := f.WriteAt([]byte("x"), i*2*page)
		err = errors.Join(err, writeErr)
	}
	e := Entry{Path: "dir/größe", Modified: time.Now(), Attrs: map[string]string{"user.a=b%": "\x00 GNU_sparse.", "user.empty": ""}}
	var archive bytes.Buffer
	w := NewWriter(&archive, &Warnings{})
	if err := errors.Join(err, f.Truncate(size), w.AddFile(e, f), w.Close()); err != nil {
		t.Fatal(err)
	}
	if got := extentsOf(f, size, 10); len(got) > 10 || got[0].start != 0 || got[len(got)-1].end <= 29*2*page {
		t.Errorf("with a limit of 10, the extents are %v, want at most 10 that span all the data", got)
	}
	if archive.Len() > size/4 {
		t.Errorf("the archive has %d bytes, want at most a quarter of the file's size", archive.Len())
	}
	r := NewReader(&archive, &Warnings{})
	got, err := r.Next()
	if err != nil || got.Path != e.Path || got.Size != size || !maps.Equal(got.Attrs, e.Attrs) {
		t.Fatalf("read %+v, %v; want the original path, size and attributes", got, err)
	}
	read, stored := make([]byte, 1<<20), make([]byte, 1<<20)
	for at := int64(0); at < size; at += int64(len(read)) {
		_, readErr := io.ReadFull(r, read)
		if _, err := f.ReadAt(stored, at); err != nil || readErr != nil || !bytes.Equal(read, stored) {
			t.Fatalf("the content differs at %d: %v, %v", at, err, readErr)
		}
	}
}

func TestFailedCopyIsNoValidArchive(t *testing.T) {
	archive := sample(t)
	for n := range archive {
		var out bytes.Buffer
		if err := Copy(&out, io.MultiReader(bytes.NewReader(archive[:n]), iotest.ErrReader(io.ErrClosedPipe)), io.Discard); !errors.Is(err, io.ErrClosedPipe) {
			t.Fatalf("a source that fails after %d bytes: got %v, want its error", n, err)
		}
		var err error
		for r := tar.NewReader(&out); err == nil; { // which accepts a missing end marker
			_, err = r.Next()
		}
		if err == io.EOF {
			t.Fatalf("the first %d bytes look complete", n)
		}
	}
}
