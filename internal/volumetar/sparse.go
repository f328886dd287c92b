package volumetar

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"os"
)

// page is the smallest hole.
const page = 4096

var zeros [page]byte

// WriteSparse writes data at offset, but skips pages of zeros so that the file stays sparse. That
// range of f must be a hole.
func WriteSparse(f io.WriterAt, data []byte, offset int64) error {
	from := 0 // the start of the data that is not written yet
	for at := 0; at < len(data); at += page {
		part := data[at:min(at+page, len(data))]
		if !bytes.Equal(part, zeros[:len(part)]) {
			continue
		}
		if _, err := f.WriteAt(data[from:at], offset+int64(from)); err != nil {
			return err
		}
		from = at + len(part)
	}
	_, err := f.WriteAt(data[from:], offset+int64(from))
	return err
}

// Extract writes the content of the current entry, which has size bytes, to the empty file f.
// It calls written after each part or hole, with its length, and stops at an error.
func (r *Reader) Extract(ctx context.Context, f *os.File, size int64, written func(int) error) error {
	if r.buffer == nil {
		r.buffer = make([]byte, 256<<10)
	}
	if err := f.Truncate(size); err != nil {
		return err
	}
	if r.sparse == nil {
		return r.extractExtent(ctx, f, r.tar, extent{0, size}, written)
	}
	at := int64(0)
	for _, x := range r.sparse.extents {
		if err := written(int(x.start - at)); err != nil {
			return err
		}
		if err := r.extractExtent(ctx, f, r.input, x, written); err != nil {
			return err
		}
		at = x.end
	}
	return cmp.Or(written(int(size-at)), context.Cause(ctx))
}

// extractExtent fills the range x of f from source.
func (r *Reader) extractExtent(ctx context.Context, f *os.File, source io.Reader, x extent, written func(int) error) error {
	for at := x.start; at < x.end; at += int64(len(r.buffer)) {
		part := r.buffer[:min(int64(len(r.buffer)), x.end-at)]
		if _, err := io.ReadFull(source, part); err != nil {
			return err
		}
		if err := WriteSparse(f, part, at); err != nil {
			return err
		}
		if err := written(len(part)); err != nil {
			return err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}
