package volumetar

import (
	"bytes"
	"io"
)

// Copy copies an archive unchanged. It writes the content of each file to progress.
//
// If src fails, dst is left in a state that every tar program reports: either a file lacks data,
// or invalid headers follow the last entry.
func Copy(dst io.Writer, src io.Reader, progress io.Writer) error {
	out := &countingWriter{Writer: dst}
	r := NewReader(io.TeeReader(src, out), &Warnings{})
	buffer := make([]byte, 256<<10)
	for {
		if _, err := r.Next(); err == io.EOF {
			return nil
		} else if err != nil {
			// Fill the current block, and add two blocks of garbage where the end marker would be.
			_, _ = dst.Write(bytes.Repeat([]byte("!"), len(padding(out.n))+2*blockSize)) // err is the cause to report
			return err
		}
		if _, err := io.CopyBuffer(progress, r, buffer); err != nil {
			return err
		}
	}
}

type countingWriter struct {
	io.Writer
	n int64
}

// Write implements [io.Writer].
func (w *countingWriter) Write(b []byte) (int, error) {
	n, err := w.Writer.Write(b)
	w.n += int64(n)
	return n, err
}
