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

// windowMax is how far back what is packed may refer, which has to be in
// memory: as much as the programs xz and zstd themselves grant by default.
const windowMax = 128 << 20

// packings are the ways to pack a file that are told apart by its first bytes.
// Of those without a reader only the name is known.
var packings = []struct {
	name, begins string
	open         func(io.Reader) (io.ReadCloser, error)
}{
	{"gzip", "\x1f\x8b\x08", func(r io.Reader) (io.ReadCloser, error) { return compression.DecompressStream(r) }},
	{"bzip2", "BZh", func(r io.Reader) (io.ReadCloser, error) { return io.NopCloser(bzip2.NewReader(r)), nil }},
	{"xz", "\xfd7zXZ\x00", openXZ},
	{"zstd", "\x28\xb5\x2f\xfd", openZstd},
	{"zstd", "\x50\x2a\x4d\x18", openZstd}, // as pzstd begins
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

// unpacked reads an archive that may be packed.
func unpacked(archive io.Reader) (io.ReadCloser, error) {
	from := bufio.NewReader(archive)
	first, err := from.Peek(8)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	for _, p := range packings {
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
		return unpacking{r, p.name}, nil
	}
	return io.NopCloser(from), nil
}

// unpacking says in its errors what was being unpacked.
type unpacking struct {
	io.ReadCloser
	name string
}

// Read implements [io.Reader].
func (u unpacking) Read(b []byte) (int, error) {
	n, err := u.ReadCloser.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("decompress %s: %w: %w", u.name, container.ErrInvalid, err)
	}
	return n, err
}
