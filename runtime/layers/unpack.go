package layers

import (
	"archive/tar"
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	"github.com/containerd/containerd/v2/pkg/archive"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/klauspost/pgzip"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// unpacked is what was found on the way.
type unpacked struct {
	archive   ocispec.Descriptor // of the plain one
	whiteouts bool
}

// unpack writes a layer as overlayfs wants it. It refuses one that needs those below:
// a folder that a layer does not name has its owner and mode from there.
func unpack(ctx context.Context, dir string, packed io.Reader) (u unpacked, err error) {
	if _, err := os.Stat(dir); err != nil { // containerd may see other folders than we do
		return u, err
	}
	plain, err := decompress(bufio.NewReaderSize(packed, 1<<20))
	if err != nil {
		return u, err
	}
	defer plain.Close()
	sum := digest.Canonical.Digester()
	summed := io.TeeReader(plain, sum.Hash())
	folders := map[string]bool{"/": true}
	_, err = archive.Apply(ctx, dir, summed, archive.WithConvertWhiteout(archive.OverlayConvertWhiteout), archive.WithFilter(func(h *tar.Header) (bool, error) {
		name := path.Clean("/" + h.Name)
		if !folders[path.Dir(name)] || folders[name] && h.Typeflag != tar.TypeDir {
			return false, fmt.Errorf("%q depends on the layers below", name)
		}
		if h.Typeflag == tar.TypeDir {
			folders[name] = true
		}
		u.whiteouts = u.whiteouts || strings.HasPrefix(path.Base(name), ".wh.")
		return true, nil
	}))
	if err == nil {
		_, err = io.Copy(io.Discard, summed) // the padding counts for the digest
	}
	u.archive = ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: sum.Digest()}
	return u, err
}

func decompress(r *bufio.Reader) (io.ReadCloser, error) {
	if first, _ := r.Peek(10); compression.DetectCompression(first) == compression.Gzip {
		return pgzip.NewReader(r) // reads ahead while files are written
	}
	return compression.DecompressStream(r)
}
