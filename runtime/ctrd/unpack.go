package ctrd

import (
	"bufio"
	"compress/bzip2"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"github.com/troupe-sh/troupe/runtime/container"
)

// windowMax limits the decompression window, which is held in memory. It matches what the xz and zstd programs
// allow by default.
const windowMax = 128 << 20

// compressionFormats are detected by their magic bytes. Those without open are unsupported, and listed only
// for the error message.
var compressionFormats = []struct {
	name, begins string
	open         func(io.Reader) (io.ReadCloser, error)
}{
	{"gzip", "\x1f\x8b\x08", func(r io.Reader) (io.ReadCloser, error) { return compression.DecompressStream(r) }},
	{"bzip2", "BZh", func(r io.Reader) (io.ReadCloser, error) { return io.NopCloser(bzip2.NewReader(r)), nil }},
	{"xz", "\xfd7zXZ\x00", openXZ},
	{"zstd", "\x28\xb5\x2f\xfd", openZstd},
	{"zstd", "\x50\x2a\x4d\x18", openZstd}, // as written by pzstd
	{"lz4", "\x04\x22\x4d\x18", nil},
	{"lzip", "LZIP", nil},
	{"lzma", "\x5d\x00\x00", nil},
	{"lzop", "\x89LZO", nil},
	{"compress", "\x1f\x9d", nil},
	{"7-Zip", "7z\xbc\xaf\x27\x1c", nil},
	{"zip", "PK\x03\x04", nil},
	{"rar", "Rar!\x1a\x07", nil},
}

func openXZ(r io.Reader) (io.ReadCloser, error) {
	x, err := xz.ReaderConfig{DictCap: windowMax}.NewReader(r)
	return io.NopCloser(x), err
}

func openZstd(r io.Reader) (io.ReadCloser, error) {
	z, err := zstd.NewReader(r, zstd.WithDecoderMaxWindow(windowMax), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	return z.IOReadCloser(), nil
}

// decompress returns the uncompressed content of an archive, which may already be uncompressed.
func decompress(archive io.Reader) (io.ReadCloser, error) {
	from := bufio.NewReader(archive)
	first, err := from.Peek(8)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	for _, p := range compressionFormats {
		if !strings.HasPrefix(string(first), p.begins) {
			continue
		}
		if p.open == nil {
			return nil, fmt.Errorf("the archive is compressed with %s: %w: only gzip, bzip2, xz and zstd are supported, so decompress it first or use one of these formats", p.name, container.ErrInvalid)
		}
		r, err := p.open(from)
		if err != nil {
			return nil, fmt.Errorf("decompress %s: %w: %w", p.name, container.ErrInvalid, err)
		}
		return decompressor{r, p.name}, nil
	}
	return io.NopCloser(from), nil
}

// decompressor adds the format's name and ErrInvalid to read errors.
type decompressor struct {
	io.ReadCloser
	name string
}

// Read implements [io.Reader].
func (u decompressor) Read(b []byte) (int, error) {
	n, err := u.ReadCloser.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("decompress %s: %w: %w", u.name, container.ErrInvalid, err)
	}
	return n, err
}
