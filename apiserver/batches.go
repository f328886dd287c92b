package apiserver

import (
	"bufio"
	"net/http"
	"strings"
	"sync"

	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/endpoints/responsewriter"

	"github.com/troupe-sh/troupe/cluster/storage"
)

const batchBytes = 32 << 10

var batches = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, batchBytes) }}

// withBatches buffers list and watch responses. net/http sends every 4 KiB separately, which costs more than
// encoding the data.
func withBatches(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		info, _ := request.RequestInfoFrom(r.Context())
		if info.Verb != "list" && info.Verb != "watch" {
			h.ServeHTTP(w, r)
			return
		}
		if info.Verb == "watch" && !strings.Contains(r.Header.Get("Accept"), "Table") {
			r = r.WithContext(storage.WithBundles(r.Context())) // lets the store send several events together
		}
		b := &batched{ResponseWriter: w}
		defer b.send()
		h.ServeHTTP(responsewriter.WrapForHTTP1Or2(b), r)
	})
}

// batched is a buffered ResponseWriter. It releases its buffer on Flush, so an idle watch holds none.
type batched struct {
	http.ResponseWriter
	batch *bufio.Writer
	err   error
}

// Write implements [http.ResponseWriter].
func (b *batched) Write(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	if b.batch == nil {
		b.batch = batches.Get().(*bufio.Writer)
		b.batch.Reset(b.ResponseWriter)
	}
	return b.batch.Write(p)
}

// Flush implements [http.Flusher].
func (b *batched) Flush() {
	b.send()
	_ = http.NewResponseController(b.ResponseWriter).Flush() // the next write reports any error
}

func (b *batched) send() {
	if b.batch != nil {
		b.err = b.batch.Flush()
		b.batch.Reset(nil)
		batches.Put(b.batch)
		b.batch = nil
	}
}

// Unwrap is for [http.NewResponseController].
func (b *batched) Unwrap() http.ResponseWriter { return b.ResponseWriter }
