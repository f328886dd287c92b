package layers

import (
	"bufio"
	"context"
	"io"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/semaphore"
)

// writeSlots bounds the concurrent writes to containerd, because gRPC takes a buffer of 1 MiB for each.
var writeSlots = semaphore.NewWeighted(4)

// Store wraps containerd's content store to unpack layers while they are written; see [Ahead].
type Store struct{ content.Store }

// Writer implements [content.Ingester].
func (s Store) Writer(ctx context.Context, opts ...content.WriterOpt) (content.Writer, error) {
	var wanted content.WriterOpts
	for _, opt := range opts {
		if err := opt(&wanted); err != nil {
			return nil, err
		}
	}
	w, err := s.Store.Writer(ctx, opts...)
	a := unpackerFrom(ctx)
	if err != nil || a == nil || !images.IsLayerType(wanted.Desc.MediaType) {
		return w, err
	}
	if status, err := w.Status(); err == nil && status.Offset == 0 { // a resumed download lacks the start of the layer
		w = &tee{Writer: w, unpacker: a, layer: wanted.Desc}
	}
	return w, nil
}

// tee writes a layer to the content store, and also pipes it to a background unpack.
type tee struct {
	content.Writer
	unpacker *earlyUnpacker
	layer    ocispec.Descriptor
	pipe     *io.PipeWriter // created by the first Write, so that a registry that sends nothing takes no slot
}

// Write implements [content.Writer].
func (t *tee) Write(p []byte) (int, error) {
	if t.pipe == nil {
		var r *io.PipeReader
		r, t.pipe = io.Pipe()
		t.unpacker.startUnpack(t.layer, func() { r.Close() }, func(dir string) (unpacked, error) { return unpack(t.unpacker.ctx, dir, r) })
	}
	_, _ = t.pipe.Write(p) // fails if unpacking was abandoned
	n, err := t.store(p)
	if err != nil {
		t.end(err)
	}
	return n, err
}

func (t *tee) store(p []byte) (int, error) {
	if err := writeSlots.Acquire(t.unpacker.ctx, 1); err != nil {
		return 0, err
	}
	defer writeSlots.Release(1)
	return t.Writer.Write(p)
}

// ReadFrom implements [io.ReaderFrom], so that a download uses a smaller buffer than containerd's.
func (t *tee) ReadFrom(download io.Reader) (int64, error) {
	buffer := bufio.NewWriterSize(struct{ io.Writer }{t}, chunk) // hides this method
	n, err := buffer.ReadFrom(download)
	if err := buffer.Flush(); err != nil { // also after a failure, for the next attempt to resume
		return n, err
	}
	return n, err
}

// Commit implements [content.Writer].
func (t *tee) Commit(ctx context.Context, size int64, expected digest.Digest, opts ...content.Opt) error {
	err := t.Writer.Commit(ctx, size, expected, opts...)
	t.end(err)
	return err
}

// Close implements [content.Writer].
func (t *tee) Close() error {
	t.end(io.ErrUnexpectedEOF)
	return t.Writer.Close()
}

// end closes the pipe with err. Only the first call has an effect.
func (t *tee) end(err error) {
	if t.pipe != nil {
		t.pipe.CloseWithError(err)
	}
}
