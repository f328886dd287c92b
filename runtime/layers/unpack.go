package layers

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	"github.com/containerd/containerd/v2/pkg/archive"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/internal/progress"
)

// These limits protect the agent's memory from untrusted images.
const (
	chunk          = 256 << 10
	maxHeaderBytes = 64 << 20 // tar headers stay in memory until the end of the layer
	maxWindow      = 32 << 20
)

// unpacked is the result of unpack.
type unpacked struct {
	archive   ocispec.Descriptor // of the uncompressed tar file
	whiteouts bool               // the layer deletes files of lower layers
}

// unpack extracts a layer into dir in overlayfs format. It rejects a layer that depends on lower layers: a
// directory that the layer does not list inherits its owner and mode from them.
func unpack(ctx context.Context, dir string, compressed io.Reader) (u unpacked, err error) {
	if _, err := os.Stat(dir); err != nil { // containerd may be in another mount namespace
		return u, err
	}
	plain, into := io.Pipe() // decompresses while files are written
	defer plain.Close()
	go func() {
		into.CloseWithError(decompress(bufio.NewWriterSize(into, chunk), bufio.NewReaderSize(compressed, chunk)))
	}()
	sum := digest.Canonical.Digester()
	summed := io.TeeReader(bufio.NewReaderSize(reportingReader{ctx, plain}, chunk), sum.Hash())
	dirs := map[string]bool{"/": true} // the directories that the layer has listed so far
	headerBytes := 0
	_, err = archive.Apply(ctx, dir, summed, archive.WithConvertWhiteout(archive.OverlayConvertWhiteout), archive.WithFilter(func(h *tar.Header) (bool, error) {
		headerBytes += trimHeader(h)
		if headerBytes > maxHeaderBytes {
			return false, errors.New("the layer has too many entries")
		}
		name := path.Clean("/" + h.Name)
		parentListed := dirs[path.Dir(name)]
		replacesDir := dirs[name] && h.Typeflag != tar.TypeDir
		if !parentListed || replacesDir {
			return false, fmt.Errorf("%q depends on the layers below", name)
		}
		if h.Typeflag == tar.TypeDir {
			dirs[name] = true
		}
		u.whiteouts = u.whiteouts || strings.HasPrefix(path.Base(name), ".wh.") // OCI's prefix for a whiteout
		return true, nil
	}))
	if err == nil {
		_, err = io.Copy(io.Discard, summed) // the padding counts for the digest
	}
	u.archive = ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: sum.Digest()}
	return u, err
}

// reportingReader reports each read as progress, because unpacking can last much longer than the download.
type reportingReader struct {
	ctx  context.Context
	from io.Reader
}

// Read implements [io.Reader].
func (r reportingReader) Read(to []byte) (int, error) {
	progress.Report(r.ctx)
	return r.from.Read(to)
}

// trimHeader drops the fields that extraction does not need, and estimates the memory of the rest. It clones the
// strings, which may otherwise keep much longer ones alive.
func trimHeader(h *tar.Header) (size int) {
	cloneAndCount := func(s string) string {
		size += len(s) + 64 // an estimate of the overhead per string
		return strings.Clone(s)
	}
	records := map[string]string{}
	for key, value := range h.PAXRecords {
		records[cloneAndCount(key)] = cloneAndCount(value)
	}
	*h = tar.Header{
		Typeflag: h.Typeflag, Name: cloneAndCount(h.Name), Linkname: cloneAndCount(h.Linkname), Size: h.Size, Mode: h.Mode, Uid: h.Uid, Gid: h.Gid,
		ModTime: h.ModTime, AccessTime: h.AccessTime, Devmajor: h.Devmajor, Devminor: h.Devminor, PAXRecords: records,
	}
	return size
}

func decompress(to *bufio.Writer, from *bufio.Reader) error {
	plain, err := decompressed(from, maxWindow)
	if err != nil {
		return err
	}
	defer plain.Close()
	if _, err := to.ReadFrom(plain); err != nil {
		return err
	}
	return to.Flush()
}

// decompressed returns the tar file in a layer. window limits the memory for zstd.
func decompressed(layer *bufio.Reader, window uint64) (io.ReadCloser, error) {
	magic, _ := layer.Peek(10) // a shorter layer yields fewer bytes
	switch compression.DetectCompression(magic) {
	case compression.Gzip:
		return gzip.NewReader(layer)
	case compression.Zstd:
		z, err := zstd.NewReader(layer, zstd.WithDecoderMaxWindow(window), zstd.WithDecoderConcurrency(1))
		if err != nil {
			return nil, err
		}
		return z.IOReadCloser(), nil
	}
	return io.NopCloser(layer), nil
}
