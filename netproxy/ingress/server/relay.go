package server

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/klauspost/compress/gzip"
)

const bufferSize = 32 << 10

var buffers = sync.Pool{New: func() any { return new([bufferSize]byte) }}

// relay copies a response to the client.
func (x *exchange) relay(response *http.Response) {
	defer response.Body.Close()
	if response.StatusCode < http.StatusOK || hasInvalidName(response.Header) {
		x.respond(http.StatusBadGateway)
		return
	}
	h := x.w.Header()
	if x.subrequest && response.StatusCode == http.StatusProxyAuthRequired { // the challenge is meant for the client
		h[proxyAuthenticate] = response.Header[proxyAuthenticate]
	}
	removeHopHeaders(response.Header)
	h["Content-Type"] = nil // keeps net/http from guessing one
	for name, values := range response.Header {
		h[name] = values
	}
	for name := range response.Trailer {
		h.Add("Trailer", name)
	}
	modifyHeaders(h, x.rule.ResponseHeaders)
	// An event stream may never end, so it must not delay the endpoint's drain.
	if strings.HasPrefix(h.Get("Content-Type"), "text/event-stream") {
		x.leaveEndpoint()
	}
	if x.r.ProtoMajor == 1 && x.r.ContentLength > 0 {
		// A fast backend can respond before the request's body has been sent in full, which would cost an HTTP/1
		// client its connection. Wait a moment for the rest.
		x.body.awaitEnd()
	}
	compressor := x.startCompression(response)
	if compressor != nil {
		defer x.endCompression(compressor)
	}
	x.writeHeader(response.StatusCode)
	x.err = x.copyBody(response, compressor)
	if x.err != nil {
		panic(http.ErrAbortHandler) // the client must not take a truncated body for the whole
	}
	for name, values := range response.Trailer {
		h[http.TrailerPrefix+name] = values
	}
}

// copyBody passes on each part of the body as it arrives. compressor may be nil.
func (x *exchange) copyBody(response *http.Response, compressor *gzip.Writer) error {
	// A gRPC error has only headers, which must end the stream without being flushed first.
	if response.ContentLength == 0 || x.r.Method == http.MethodHead {
		return nil
	}
	flusher := x.w.(http.Flusher)
	if response.ContentLength < 0 { // a stream: send the headers now
		flusher.Flush()
	}
	buffer := buffers.Get().(*[bufferSize]byte)
	defer buffers.Put(buffer)
	for {
		n, readErr := response.Body.Read(buffer[:])
		if readErr != nil && readErr != io.EOF {
			return readErr
		}
		last := readErr == io.EOF
		// An HTTP/2 client can stall one stream by flow control while it reads the connection.
		needsDeadline := x.r.ProtoMajor == 2 && (!last || x.sent > 0)
		if needsDeadline {
			x.setWriteDeadline(time.Now().Add(x.listener.server.config.Limits.Stall))
		}
		x.sent += int64(n)
		if err := x.writePart(buffer[:n], last, compressor); err != nil || last {
			return err
		}
		flusher.Flush()
		if needsDeadline {
			x.setWriteDeadline(time.Time{})
		}
	}
}

func (x *exchange) writePart(part []byte, last bool, compressor *gzip.Writer) error {
	if compressor == nil {
		_, err := x.w.Write(part)
		return err
	}
	if _, err := compressor.Write(part); err != nil {
		return err
	}
	if last {
		return compressor.Close()
	}
	return compressor.Flush()
}

func (x *exchange) setWriteDeadline(t time.Time) {
	_ = http.NewResponseController(x.w).SetWriteDeadline(t) // it fails only on a closed connection
}

// tunnel completes an upgrade, such as to WebSocket, and copies bytes until both sides have finished.
func (x *exchange) tunnel(response *http.Response, requested string) {
	defer response.Body.Close()
	backend, ok := response.Body.(io.ReadWriter)
	if !ok || requested == "" || !strings.EqualFold(response.Header.Get("Upgrade"), requested) {
		x.err = errors.New("the backend switched to a protocol that the client did not request")
		x.respond(http.StatusBadGateway)
		return
	}
	client, buffered, err := http.NewResponseController(x.w).Hijack()
	x.err = err
	if err != nil {
		x.respond(http.StatusBadGateway)
		return
	}
	defer client.Close()
	x.leaveEndpoint()
	x.record(response.StatusCode)
	modifyHeaders(response.Header, x.rule.ResponseHeaders)
	x.filterResponse(response.Header)
	restoreWebSocketNames(response.Header)
	head := *response
	head.Body = nil
	x.err = errors.Join(head.Write(buffered), buffered.Flush())
	if x.err != nil {
		return
	}
	var upstream sync.WaitGroup
	upstream.Go(func() {
		if _, err := io.Copy(backend, buffered.Reader); err != nil || closeWrite(backend) != nil {
			response.Body.Close()
		}
	})
	sent, err := io.Copy(client, backend)
	x.sent = sent
	if err != nil || closeWrite(client) != nil {
		client.Close()
	}
	_ = client.SetReadDeadline(time.Now().Add(x.listener.server.config.Limits.Stall)) // fails if it is closed
	upstream.Wait()
}
