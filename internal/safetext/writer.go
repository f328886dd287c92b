package safetext

import (
	"io"
	"sync"
	"unicode/utf8"
)

// Writer applies [Escape] to a stream. It is safe for concurrent use.
type Writer struct {
	out io.Writer

	mu       sync.Mutex
	disabled bool
	partial  string // the first bytes of a character that the next write may complete
}

// NewWriter returns a Writer that writes to out.
func NewWriter(out io.Writer) *Writer { return &Writer{out: out} }

// Disable passes all later writes through unchanged.
func (w *Writer) Disable() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.disabled = true
}

// Write implements [io.Writer].
func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.disabled {
		return w.out.Write(p)
	}
	text := w.partial + string(p)
	end := max(len(text)-utf8.UTFMax, 0)
	for utf8.FullRuneInString(text[end:]) {
		end++
	}
	w.partial = text[end:]
	if _, err := io.WriteString(w.out, Escape(text[:end])); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Unwrap returns the stream behind a [Writer], for binary data and cursor movements. It returns other streams unchanged.
func Unwrap(stream io.Writer) io.Writer {
	if w, ok := stream.(*Writer); ok {
		return w.out
	}
	return stream
}
