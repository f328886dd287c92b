package volumetar

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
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
	layout, isSparse := sparseLayoutOf(r.tar)
	if !isSparse {
		return r.extractExtent(ctx, f, r.tar, extent{0, size}, written)
	}
	if layout.stored+layout.holeBytes() != size {
		return errors.New("the archive is damaged: the file's sparse map does not match its data")
	}
	// archive/tar would produce every zero of the holes, so read the data from beneath it. It keeps no state between
	// entries, and a new reader continues at the next header.
	source := noEOF{r.source}
	at := int64(0)
	for _, hole := range layout.holes {
		if err := r.extractExtent(ctx, f, source, extent{at, hole.start}, written); err != nil {
			return err
		}
		if err := written(int(hole.end - hole.start)); err != nil {
			return err
		}
		at = hole.end
	}
	if _, err := io.ReadFull(source, padding(layout.stored)); err != nil {
		return err
	}
	r.tar = tar.NewReader(source)
	return context.Cause(ctx)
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
