// Package loopback lets in-process clients call the agent's own API handlers without a
// network connection.
package loopback

import (
	"context"
	"io"
	"maps"
	"net/http"
	"sync"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/client-go/rest"
)

// Config returns a client-go configuration whose requests go to handler, authenticated as identity. The handler is
// looked up for each request, so clients can be created before it exists.
func Config(handler func() http.Handler, identity user.Info, name string) *rest.Config {
	return &rest.Config{
		Host:          "http://localhost",
		Transport:     transport{handler, identity},
		UserAgent:     name,
		QPS:           -1, // rate limits are only for external clients
		ContentConfig: rest.ContentConfig{ContentType: runtime.ContentTypeProtobuf, AcceptContentTypes: runtime.ContentTypeProtobuf + "," + runtime.ContentTypeJSON},
	}
}

type transport struct {
	handler  func() http.Handler
	identity user.Info
}

// RoundTrip implements [http.RoundTripper].
func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(r.Context())
	serverRequest := r.Clone(request.WithUser(ctx, t.identity))
	serverRequest.RequestURI, serverRequest.RemoteAddr = r.URL.RequestURI(), "127.0.0.1:0"
	if serverRequest.Body == nil {
		serverRequest.Body = http.NoBody
	}
	bodyReader, bodyWriter := io.Pipe()
	w := &writer{header: http.Header{}, body: bodyWriter, headerWritten: make(chan struct{})}
	go func() {
		defer cancel()
		defer serverRequest.Body.Close()
		defer func() {
			switch p := recover(); p {
			case nil:
				w.WriteHeader(http.StatusOK)
				bodyWriter.Close()
			case http.ErrAbortHandler: // the handler aborted its response
				w.WriteHeader(http.StatusInternalServerError)
				bodyWriter.CloseWithError(io.ErrUnexpectedEOF)
			default:
				panic(p)
			}
		}()
		t.handler().ServeHTTP(w, serverRequest)
	}()
	select {
	case <-w.headerWritten:
	case <-ctx.Done():
		select {
		case <-w.headerWritten: // the response began too, so return it
		default:
			bodyReader.CloseWithError(ctx.Err())
			return nil, ctx.Err()
		}
	}
	return &http.Response{
		Status: http.StatusText(w.code), StatusCode: w.code, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: w.sentHeader, Body: &body{bodyReader, cancel}, ContentLength: -1, Request: r,
	}, nil
}

// writer pipes a handler's response to the client.
type writer struct {
	header http.Header
	body   *io.PipeWriter

	once          sync.Once
	headerWritten chan struct{} // closed once code and sentHeader are set
	code          int
	sentHeader    http.Header
}

// Header implements [http.ResponseWriter].
func (w *writer) Header() http.Header { return w.header }

// WriteHeader implements [http.ResponseWriter].
func (w *writer) WriteHeader(code int) {
	if code < http.StatusOK {
		return // informational: the final status follows
	}
	w.once.Do(func() {
		w.code, w.sentHeader = code, maps.Clone(w.header)
		close(w.headerWritten)
	})
}

// Write implements [http.ResponseWriter].
func (w *writer) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.body.Write(p)
}

// Flush implements [http.Flusher]. It only sends the header, because the body is unbuffered.
func (w *writer) Flush() { w.WriteHeader(http.StatusOK) }

// body is a response body that cancels the handler's context when it is closed.
type body struct {
	*io.PipeReader
	cancel context.CancelFunc
}

// Close implements [io.Closer].
func (b *body) Close() error {
	b.cancel()
	return b.PipeReader.Close()
}
