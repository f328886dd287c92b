package apiserver

import (
	"net/http"
	"sync"
	"time"

	"k8s.io/apiserver/pkg/endpoints/request"
)

// withPatience gives up on a client that does not take its answer, so that it
// holds neither a place among the requests nor what it asked for. A stream has
// time for each part of it.
func withPatience(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		info, ok := request.RequestInfoFrom(r.Context())
		c := http.NewResponseController(w)
		if ok && longRunning(r, info) {
			_ = c.SetWriteDeadline(time.Time{}) // which the request before on this connection had
			takes := takeTimeout
			if info.Subresource == "log" {
				takes = readTimeout
			}
			w = newPatient(w, takes)
		} else {
			_ = c.SetWriteDeadline(time.Now().Add(requestTimeout + takeTimeout))
		}
		h.ServeHTTP(w, r)
	})
}

// patient is the answer of a stream, or of a gRPC call. It gets a deadline only when a part has
// been left untaken: for HTTP/2 one that passes ends the stream, and to set one costs as much as a part.
type patient struct {
	http.ResponseWriter
	*http.ResponseController
	takes time.Duration // how long a part may be left untaken

	mu      sync.Mutex
	writing bool // at other times the answer may be over, and must not be touched
	late    *time.Timer
}

func newPatient(w http.ResponseWriter, takes time.Duration) *patient {
	return &patient{ResponseWriter: w, ResponseController: http.NewResponseController(w), takes: takes}
}

// Write implements [http.ResponseWriter].
func (p *patient) Write(b []byte) (int, error) {
	p.begin()
	defer p.end()
	return p.ResponseWriter.Write(b)
}

// Flush implements [http.Flusher].
func (p *patient) Flush() {
	p.begin()
	defer p.end()
	_ = p.ResponseController.Flush() // the next write says so
}

func (p *patient) begin() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.writing = true; p.late == nil {
		p.late = time.AfterFunc(p.takes, p.giveUp)
	} else {
		p.late.Reset(p.takes)
	}
}

func (p *patient) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writing = false
	p.late.Stop()
}

func (p *patient) giveUp() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.writing {
		_ = p.SetWriteDeadline(time.Now().Add(-time.Second)) // a writer without deadlines is a test's
	}
}

// CloseNotify is never called by Kubernetes' handlers, which stream only to a
// writer that has it.
func (p *patient) CloseNotify() <-chan bool {
	//lint:ignore SA1019 the interface has no other name
	return p.ResponseWriter.(http.CloseNotifier).CloseNotify()
}

// Unwrap is for [http.NewResponseController].
func (p *patient) Unwrap() http.ResponseWriter { return p.ResponseWriter }
