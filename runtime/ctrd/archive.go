package ctrd

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"path"

	"github.com/containerd/containerd/v2/core/content"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Limits on untrusted archives. containerd's client keeps all file names in memory, and reads each manifest
// and configuration whole.
const (
	entriesMax  = 20_000    // files in an archive
	namesMax    = 4 << 20   // bytes of all their names and links together
	metadataMax = 4 << 20   // bytes of a manifest, index or configuration, as in registries
	diskReserve = 256 << 20 // bytes that an import must leave free
)

// limitArchive streams the regular files and symlinks of a tar archive, and fails at the first entry that
// exceeds a limit. freeSpace returns the disk's free bytes. archive is closed at its end, or soon after the
// result is closed.
func limitArchive(archive io.ReadCloser, freeSpace func() (int64, error)) io.ReadCloser {
	r, w := io.Pipe()
	go func() {
		defer archive.Close()
		w.CloseWithError(copyWithinLimits(w, archive, freeSpace))
	}()
	return r
}

func copyWithinLimits(to io.Writer, archive io.Reader, freeSpace func() (int64, error)) error {
	from, out := tar.NewReader(archive), tar.NewWriter(to)
	nameBytes := 0
	for n := 1; ; n++ {
		h, err := from.Next()
		if errors.Is(err, io.EOF) {
			return out.Close()
		}
		if err != nil {
			return err
		}
		if n > entriesMax {
			return fmt.Errorf("the archive exceeds the limit of %d files: %w", entriesMax, container.ErrInvalid)
		}
		nameBytes += len(h.Name) + len(h.Linkname)
		if nameBytes > namesMax {
			return fmt.Errorf("the archive exceeds the limit of %d bytes of file names: %w", namesMax, container.ErrInvalid)
		}
		if h.Typeflag != tar.TypeReg && h.Typeflag != tar.TypeSymlink {
			continue // as containerd does
		}
		switch name := path.Clean(h.Name); name {
		case "manifest.json", ocispec.ImageLayoutFile, ocispec.ImageIndexFile:
			if h.Size > metadataMax {
				return tooLarge(name, h.Size)
			}
		}
		free, err := freeSpace()
		if err != nil {
			return err
		}
		if h.Size > free-diskReserve {
			return fmt.Errorf("%.60q has %d bytes, but only %d are available on the disk: free disk space, for example with \"troupe image rm\": %w",
				h.Name, h.Size, max(0, free-diskReserve), container.ErrInvalid)
		}
		if err := out.WriteHeader(&tar.Header{Typeflag: h.Typeflag, Name: h.Name, Linkname: h.Linkname, Size: h.Size, Mode: 0o644}); err != nil {
			return fmt.Errorf("%.60q: %w: %w", h.Name, container.ErrInvalid, err)
		}
		if _, err := io.Copy(out, from); err != nil {
			return err
		}
	}
}

func tooLarge(what string, size int64) error {
	return fmt.Errorf("%s has %d bytes, which exceeds the limit of %d: %w", what, size, metadataMax, container.ErrInvalid)
}

// boundedStore keeps this process from reading more than metadataMax of a blob, because images are untrusted.
type boundedStore struct{ content.Store }

// ReaderAt implements [content.Provider].
func (b boundedStore) ReaderAt(ctx context.Context, d ocispec.Descriptor) (content.ReaderAt, error) {
	r, err := b.Store.ReaderAt(ctx, d)
	if err != nil || r.Size() <= metadataMax {
		return r, err
	}
	if d.MediaType == "" { // a layer of docker save: its first bytes say how it is compressed
		return blobPrefix{r}, nil
	}
	return nil, errors.Join(tooLarge("a "+d.MediaType, r.Size()), r.Close())
}

// blobPrefix truncates a blob to metadataMax.
type blobPrefix struct{ content.ReaderAt }

// Size implements [content.ReaderAt].
func (blobPrefix) Size() int64 { return metadataMax }
