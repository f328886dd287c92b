package server

import (
	"errors"
	"io"
	"net/http"
	"sync"
	"time"
)

var errBodyTooLarge = errors.New("the request body is too large")

// requestBody is a request's body on its way to a backend. It enforces the size limit and the
// stall timeout, and stays open when an attempt fails, so that another endpoint can be tried.
//
// The transport reads it in another goroutine, possibly after the handler has returned.
type requestBody struct {
	source     io.Reader
	controller *http.ResponseController
	http2      bool
	stall      time.Duration // how long one read may wait for the client; 0: no timeout
	limit      int64         // 0: no limit; set before the first read
	ended      chan struct{} // closed when err is set

	mu       sync.Mutex
	started  bool
	read     int64
	err      error // that ended the body
	detached bool  // the handler has returned, and controller must not be used
}

func newRequestBody(w http.ResponseWriter, r *http.Request, stall time.Duration) *requestBody {
	if isGRPC(r) { // a stream may pause for any time between messages
		stall = 0
	}
	return &requestBody{source: r.Body, controller: http.NewResponseController(w), http2: r.ProtoMajor == 2, stall: stall, ended: make(chan struct{})}
}

// Read implements [io.Reader].
func (b *requestBody) Read(p []byte) (int, error) {
	if err := b.beforeRead(); err != nil {
		return 0, err
	}
	n, err := b.source.Read(p)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.http2 { // an HTTP/2 deadline would also expire between reads, while the proxy waits for the backend
		b.setDeadline(time.Time{})
	}
	b.read += int64(n)
	if b.limit > 0 && b.read > b.limit {
		n, err = 0, errBodyTooLarge
	}
	if err != nil && b.err == nil {
		b.err = err
		close(b.ended)
	}
	return n, err
}

func (b *requestBody) beforeRead() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.err != nil:
		return b.err
	case b.detached:
		return http.ErrBodyReadAfterClose
	}
	b.started = true
	b.setDeadline(time.Now().Add(b.stall))
	return nil
}

func (b *requestBody) setDeadline(t time.Time) {
	if b.stall > 0 && !b.detached {
		_ = b.controller.SetReadDeadline(t) // it fails only on a closed connection
	}
}

// Close implements [io.Closer]. net/http closes the source when the handler returns.
func (b *requestBody) Close() error { return nil }

// detach ends the body's use. net/http then reads some more of an incomplete HTTP/1 body,
// which the deadline bounds.
func (b *requestBody) detach() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.http2 && b.err == nil {
		b.setDeadline(time.Now().Add(b.stall))
	}
	b.detached = true
}

func (b *requestBody) untouched() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.started
}

// awaitEnd gives the transport a moment to send the rest of the body. A response that overtakes an
// HTTP/1 body costs the client its connection, and a fast backend often wins that race.
func (b *requestBody) awaitEnd() {
	if b.complete() {
		return
	}
	select {
	case <-b.ended:
	case <-time.After(50 * time.Millisecond):
	}
}

func (b *requestBody) complete() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err == io.EOF
}

// failure returns the error with which reading from the client failed, or nil.
func (b *requestBody) failure() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err == io.EOF {
		return nil
	}
	return b.err
}
