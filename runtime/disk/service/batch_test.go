package service

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/iotest"
)

type recordedWrites struct {
	data  []byte
	sizes []int
}

func (w *recordedWrites) Write(p []byte) (int, error) {
	w.data, w.sizes = append(w.data, p...), append(w.sizes, len(p))
	return len(p), nil
}

// Short reads are combined into writes of batchSize. A truncated body must still fail, although a short last batch is
// normal.
func TestABodyIsCopiedInBatches(t *testing.T) {
	// The data fills two batches and a third of another.
	data := bytes.Repeat([]byte("0123456"), batchSize/3)
	for end, want := range map[error]error{io.EOF: nil, io.ErrUnexpectedEOF: io.ErrUnexpectedEOF} {
		var w recordedWrites
		body := io.MultiReader(iotest.HalfReader(bytes.NewReader(data)), iotest.ErrReader(end))
		if _, err := io.Copy(&w, batchedBody{io.NopCloser(body)}); !errors.Is(err, want) {
			t.Errorf("a body that ends with %v: got error %v, want %v", end, err, want)
		}
		if !bytes.Equal(w.data, data) || !slices.Equal(w.sizes, []int{batchSize, batchSize, len(data) - 2*batchSize}) {
			t.Errorf("a body that ends with %v: wrong data in writes of %v bytes", end, w.sizes)
		}
	}
}
