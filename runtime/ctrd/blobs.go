package ctrd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// errDamaged marks a blob that containerd lists, but whose file is missing or has other content.
var errDamaged = errors.New("content does not match its digest")

// verifyBlob reads a whole blob. The error is NotFound if containerd does not list it.
func verifyBlob(ctx context.Context, store content.Provider, d digest.Digest) error {
	if err := d.Validate(); err != nil {
		return err
	}
	blob, err := store.ReaderAt(ctx, ocispec.Descriptor{Digest: d})
	if err != nil {
		return err
	}
	defer blob.Close()
	verifier := d.Verifier()
	// Each read is a call to containerd, so reads are large.
	buffer := make([]byte, min(blob.Size()+1, 1<<20)) // +1, because CopyBuffer rejects an empty buffer
	_, err = io.CopyBuffer(verifier, io.NewSectionReader(blob, 0, blob.Size()), buffer)
	err = fromGRPC(err)
	switch {
	case errdefs.IsNotFound(err), errdefs.IsOutOfRange(err), err == nil && !verifier.Verified():
		return fmt.Errorf("blob %s: %w", d, errDamaged)
	default:
		return err
	}
}

// verifiedReads fails with errDamaged instead of returning a damaged manifest or configuration.
type verifiedReads struct{ content.Provider }

// ReaderAt implements [content.Provider].
func (v verifiedReads) ReaderAt(ctx context.Context, d ocispec.Descriptor) (content.ReaderAt, error) {
	blob, err := v.Provider.ReaderAt(ctx, d) // first, because it refuses what is too large
	if err != nil {
		return nil, err
	}
	if err := verifyBlob(ctx, v.Provider, d.Digest); err != nil {
		return nil, errors.Join(err, blob.Close())
	}
	return blob, nil
}

// durableBlobs is a content store in which a committed blob survives a power failure, and
// writing a blob again replaces a damaged copy. containerd itself keeps any copy that it lists.
type durableBlobs struct {
	content.Store
	leases leases.Manager
	root   string // the store's directory; empty if containerd does not report it
	log    *slog.Logger
}

// contentRoot is the directory of containerd's content store.
func contentRoot(ctx context.Context, c *client.Client) (string, error) {
	plugins, err := c.IntrospectionService().Plugins(ctx, "type==io.containerd.content.v1")
	if err != nil {
		return "", fmt.Errorf("find the content store: %w", translateError(err))
	}
	if len(plugins.Plugins) == 0 {
		return "", nil
	}
	return plugins.Plugins[0].Exports["root"], nil
}

// Writer implements [content.Ingester].
func (b *durableBlobs) Writer(ctx context.Context, opts ...content.WriterOpt) (content.Writer, error) {
	var wanted content.WriterOpts
	for _, opt := range opts {
		if err := opt(&wanted); err != nil {
			return nil, err
		}
	}
	if d := wanted.Desc.Digest; d != "" {
		if err := b.deleteIfDamaged(ctx, d); err != nil {
			return nil, err
		}
	}
	w, err := b.Store.Writer(ctx, opts...)
	if err != nil {
		return nil, err
	}
	d := &durableWriter{Writer: w, blobs: b}
	if wanted.Desc.Digest == "" {
		d.digester = digest.Canonical.Digester()
	}
	return d, nil
}

func (b *durableBlobs) deleteIfDamaged(ctx context.Context, d digest.Digest) error {
	switch err := verifyBlob(ctx, b.Store, d); {
	case errdefs.IsNotFound(err):
		return nil
	case !errors.Is(err, errDamaged):
		return err // nil if the blob is intact
	}
	b.log.Warn("replacing a damaged image blob", "digest", d)
	if err := b.Delete(ctx, d); err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("delete damaged blob %s: %w", d, err)
	}
	// Only garbage collection deletes the file, and only deleting a lease waits for a collection.
	lease, err := b.leases.Create(ctx, leases.WithRandomID(), leases.WithExpiration(time.Hour))
	if err == nil {
		err = b.leases.Delete(ctx, lease, leases.SynchronousDelete)
	}
	if err != nil {
		return fmt.Errorf("delete damaged blob %s: %w", d, err)
	}
	return nil
}

// syncName flushes a blob's directory entry. containerd 1.6 flushes only its data.
func (b *durableBlobs) syncName(d digest.Digest) error {
	if b.root == "" {
		return nil
	}
	dir, err := os.Open(filepath.Join(b.root, "blobs", d.Algorithm().String()))
	if errors.Is(err, fs.ErrNotExist) { // containerd runs in another mount namespace
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

type durableWriter struct {
	content.Writer
	blobs    *durableBlobs
	digester digest.Digester // set if the digest is not known in advance, as for the files of an archive
}

// Write implements [content.Writer].
func (w *durableWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	if w.digester != nil {
		w.digester.Hash().Write(p[:n])
	}
	return n, err
}

// Commit implements [content.Writer].
func (w *durableWriter) Commit(ctx context.Context, size int64, expected digest.Digest, opts ...content.Opt) error {
	if w.digester != nil {
		if err := w.blobs.deleteIfDamaged(ctx, w.digester.Digest()); err != nil {
			return err
		}
	}
	if err := w.Writer.Commit(ctx, size, expected, opts...); err != nil {
		return err
	}
	return w.blobs.syncName(w.Digest())
}
