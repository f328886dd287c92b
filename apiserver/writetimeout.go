package apiserver

import (
	"net/http"
	"sync"
	"time"

	"k8s.io/apiserver/pkg/endpoints/request"
)

// withWriteTimeout disconnects a client that does not read its response, to free its concurrency slot and the
// response's memory. For a stream, the timeout applies to each write.
func withWriteTimeout(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		info, ok := request.RequestInfoFrom(r.Context())
		c := http.NewResponseController(w)
		if ok && longRunning(r, info) {
			_ = c.SetWriteDeadline(time.Time{}) // clear the deadline of the connection's previous request
			timeout := writeTimeout
			if info.Subresource == "log" {
				timeout = logWriteTimeout
			}
			w = newTimeoutWriter(w, timeout)
		} else {
			_ = c.SetWriteDeadline(time.Now().Add(requestTimeout + writeTimeout))
		}
		h.ServeHTTP(w, r)
	})
}

// timeoutWriter limits each write of a stream or gRPC call. It sets a deadline only after a write has blocked for
// too long: in HTTP/2 an expired deadline ends even an idle stream, and setting one costs as much as a write.
type timeoutWriter struct {
	http.ResponseWriter
	*http.ResponseController
	timeout time.Duration // how long a write may block

	mu      sync.Mutex
	writing bool // outside a write the response may be finished, and must not be touched
	timer   *time.Timer
}

func newTimeoutWriter(w http.ResponseWriter, timeout time.Duration) *timeoutWriter {
	return &timeoutWriter{ResponseWriter: w, ResponseController: http.NewResponseController(w), timeout: timeout}
}

// Write implements [http.ResponseWriter].
func (p *timeoutWriter) Write(b []byte) (int, error) {
	p.begin()
	defer p.end()
	return p.ResponseWriter.Write(b)
}

// Flush implements [http.Flusher].
func (p *timeoutWriter) Flush() {
	p.begin()
	defer p.end()
	_ = p.ResponseController.Flush() // the next write reports any error
}

func (p *timeoutWriter) begin() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writing = true
	if p.timer == nil {
		p.timer = time.AfterFunc(p.timeout, p.abortWrite)
	} else {
		p.timer.Reset(p.timeout)
	}
}

func (p *timeoutWriter) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writing = false
	p.timer.Stop()
}

func (p *timeoutWriter) abortWrite() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.writing {
		// A deadline in the past fails the blocked write. Only test writers lack deadlines.
		_ = p.SetWriteDeadline(time.Now().Add(-time.Second))
	}
}

// CloseNotify exists because Kubernetes' handlers stream only to a writer that has it. They never call it.
func (p *timeoutWriter) CloseNotify() <-chan bool {
	//lint:ignore SA1019 the interface has no other name
	return p.ResponseWriter.(http.CloseNotifier).CloseNotify()
}

// Unwrap is for [http.NewResponseController].
func (p *timeoutWriter) Unwrap() http.ResponseWriter { return p.ResponseWriter }
