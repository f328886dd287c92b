package layers

import (
	"archive/tar"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"

	"github.com/troupe-sh/troupe/internal/progress"
)

// tarOf returns an archive that repeats one entry. The 10240 zero bytes at its end are tar's end marker and padding.
func tarOf(t *testing.T, h tar.Header, times int) []byte {
	t.Helper()
	var plain bytes.Buffer
	w := tar.NewWriter(&plain)
	h.Uid, h.Gid, h.Mode = os.Getuid(), os.Getgid(), 0o700
	if err := errors.Join(w.WriteHeader(&h), w.Flush()); err != nil {
		t.Fatal(err)
	}
	return append(bytes.Repeat(plain.Bytes(), times), make([]byte, 10240)...)
}

func TestUnpackSupportsEveryCompression(t *testing.T) {
	gzipped := func(plain []byte) []byte {
		var packed bytes.Buffer
		w := gzip.NewWriter(&packed)
		if _, err := w.Write(plain); err != nil || w.Close() != nil {
			t.Fatal(err)
		}
		return packed.Bytes()
	}
	plain := tarOf(t, tar.Header{Name: "file"}, 1)
	z, _ := zstd.NewWriter(nil)
	for name, packed := range map[string][]byte{
		"none": plain, "gzip": gzipped(plain), "zstd": z.EncodeAll(plain, nil),
		"gzip in many members": slices.Concat(gzipped(plain[:100]), bytes.Repeat(gzipped(nil), 10_000), gzipped(plain[100:])),
	} {
		dir := t.TempDir()
		u, err := unpack(t.Context(), dir, bytes.NewReader(packed))
		if _, missing := os.Stat(filepath.Join(dir, "file")); err != nil || missing != nil || u.archive.Digest != digest.FromBytes(plain) {
			t.Errorf("%s: unpack error %v, stat error %v, result %+v", name, err, missing, u)
		}
		if _, err := unpack(t.Context(), t.TempDir(), bytes.NewReader(packed[:30])); err == nil {
			t.Errorf("%s: a truncated layer is accepted", name)
		}
	}
}

func TestUnpackReportsProgress(t *testing.T) {
	reports := 0
	ctx := progress.WithListener(t.Context(), func() { reports++ })
	layer := tarOf(t, tar.Header{Name: "directory/", PAXRecords: map[string]string{"comment": strings.Repeat("x", chunk/2)}}, 8)
	if _, err := unpack(ctx, t.TempDir(), bytes.NewReader(layer)); err != nil {
		t.Fatal(err)
	}
	if want := len(layer) / chunk; reports < want {
		t.Errorf("got %d reports, want at least %d", reports, want)
	}
}

// The layer has 70 MB of tar headers, which must be rejected instead of being held in memory. The limit is
// maxHeaderBytes (64 MiB).
func TestALayerDoesNotFillTheMemory(t *testing.T) {
	long := tarOf(t, tar.Header{Name: "folder/", PAXRecords: map[string]string{"comment": strings.Repeat("x", 1e6)}}, 70)
	if _, err := unpack(t.Context(), t.TempDir(), bytes.NewReader(long)); err == nil || !strings.Contains(err.Error(), "too many entries") {
		t.Errorf("got %v, want an error about too many entries", err)
	}
}
