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

// Bounds of ours on what others wrote: containerd's client keeps the names in an
// archive, and reads whole whatever it takes for a manifest or a configuration.
const (
	entriesMax  = 20_000    // files in an archive
	namesMax    = 4 << 20   // bytes of all their names and links together
	metadataMax = 4 << 20   // bytes of a manifest, index or configuration, as registries have it
	roomSpared  = 256 << 20 // bytes that an archive leaves on the disk, which others need
)

// checked is a plain tar with what an image may be made of: all of an archive up
// to the first thing that is beyond bounds. room is how much the disk takes.
// archive is closed in the end, or soon after the reader is.
func checked(archive io.ReadCloser, room func() (int64, error)) io.ReadCloser {
	r, w := io.Pipe()
	go func() {
		defer archive.Close()
		w.CloseWithError(passOn(w, archive, room))
	}()
	return r
}

func passOn(to io.Writer, archive io.Reader, room func() (int64, error)) error {
	from, out, names := tar.NewReader(archive), tar.NewWriter(to), 0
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
		if names += len(h.Name) + len(h.Linkname); names > namesMax {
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
		free, err := room()
		if err != nil {
			return err
		}
		if h.Size > free-roomSpared {
			return fmt.Errorf("%.60q has %d bytes, but only %d are available on the disk: free disk space, for example with \"troupe image rm\": %w",
				h.Name, h.Size, max(0, free-roomSpared), container.ErrInvalid)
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

// bounded is the content store as this process reads it, where an image may
// come from anywhere: nothing is read whole that is too large for it.
type bounded struct{ content.Store }

// ReaderAt implements [content.Provider].
func (b bounded) ReaderAt(ctx context.Context, d ocispec.Descriptor) (content.ReaderAt, error) {
	r, err := b.Store.ReaderAt(ctx, d)
	if err != nil || r.Size() <= metadataMax {
		return r, err
	}
	if d.MediaType == "" { // a layer of docker save: its first bytes say how it is compressed
		return start{r}, nil
	}
	return nil, errors.Join(tooLarge("a "+d.MediaType, r.Size()), r.Close())
}

// start is as much of a blob as is ever read here.
type start struct{ content.ReaderAt }

// Size implements [content.ReaderAt].
func (start) Size() int64 { return metadataMax }
