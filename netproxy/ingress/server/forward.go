package server

import (
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const (
	maxAttempts = 3
	// quickConnect bounds a connection attempt while other endpoints remain to be tried.
	quickConnect = time.Second
	bufferSize   = 32 << 10
)

var defaultTimeouts = table.Timeouts{Connect: 5 * time.Second, Send: time.Minute, Response: time.Minute}

var errNoEndpoint = errors.New("the backend has no ready endpoint")

var buffers = sync.Pool{New: func() any { return new([bufferSize]byte) }}

// forward sends the request to a backend and relays the response.
func (x *exchange) forward() {
	ref := x.rule.pickBackend()
	switch {
	case ref == nil:
		x.respond(http.StatusInternalServerError)
		return
	case ref.Status != 0:
		x.respond(ref.Status)
		return
	case x.rule.pattern != nil && x.rule.Rewrite != nil && hasDotSegment(x.rewritten(x.rule.Rewrite.Path).Path):
		x.respond(http.StatusBadRequest) // a group such as ".." would lead out of the target's directory
		return
	}
	e, others := x.listener.server.enterEndpoint(ref.Name, nil, x.start)
	if e == nil {
		if now := x.listener.server.snapshot.Load(); now != x.table {
			x.dispatch(now) // an update may have moved the route to another backend
			return
		}
		x.err = errNoEndpoint
		x.respond(http.StatusServiceUnavailable)
		return
	}
	x.endpoint, x.inFlight = e, true
	defer x.table.beginRequest(ref.Name).end()
	upgrade := x.prepareHeaders()
	var response *http.Response
	switch response, x.err = x.roundTrip(ref, upgrade != "", others); {
	case x.err != nil:
		x.respond(x.failureStatus())
	case response.StatusCode == http.StatusSwitchingProtocols:
		x.tunnel(response, upgrade)
	default:
		x.relay(response)
	}
}

// outgoing returns the request for the backend, without the address of an endpoint.
func (x *exchange) outgoing() *http.Request {
	out := *x.r
	var path *table.PathRewrite
	if rewrite := x.rule.Rewrite; rewrite != nil {
		if path = rewrite.Path; rewrite.Host != "" {
			out.Host = rewrite.Host
		}
	}
	u := x.rewritten(path)
	out.URL, out.RequestURI, out.Close, out.Body = &u, "", false, nil
	if x.body != nil {
		x.body.limit = x.rule.MaxBodyBytes
		out.Body = x.body
	}
	return &out
}

// roundTrip tries x.endpoint, and then the backend's others, until one responds. It repeats a request
// only if the request was not sent, or has a safe method and no body.
func (x *exchange) roundTrip(ref *table.BackendRef, upgrade, others bool) (*http.Response, error) {
	protocol := ref.Protocol
	switch {
	case upgrade && protocol == table.H2C:
		protocol = table.HTTP1
	case upgrade && protocol == table.H2:
		protocol = table.HTTP1TLS
	case protocol == table.HTTP1 && isGRPC(x.r):
		protocol = table.H2C
	case protocol == table.HTTP1TLS && isGRPC(x.r):
		protocol = table.H2
	}
	method := x.r.Method
	safe := x.body == nil && (method == http.MethodGet || method == http.MethodHead || method == http.MethodOptions)
	var err error
	var tried [maxAttempts]*endpoint
	for attempt := range maxAttempts {
		e := x.endpoint
		if attempt > 0 {
			if e, others = x.listener.server.enterEndpoint(ref.Name, tried[:attempt], x.start); e == nil {
				break
			}
		}
		x.endpoint, x.inFlight, tried[attempt] = e, true, e
		if e.spec.External {
			x.table.markLoop(x.r.Header)
		}
		timeouts := x.rule.Timeouts
		if others && attempt < maxAttempts-1 {
			timeouts.Connect = min(timeouts.Connect, quickConnect)
		}
		timeouts.Connect = max(timeouts.Connect, e.spec.MinConnect)
		var response *http.Response
		if response, err = e.roundTrip(x.outgoing(), protocol, timeouts); err == nil {
			return response, nil
		}
		x.leaveEndpoint()
		if x.r.Context().Err() != nil {
			break
		}
		if errors.As(err, new(connectError)) {
			e.suspend()
			if x.body != nil && !x.body.untouched() {
				break
			}
		} else if !safe || isDeadline(err) {
			break
		}
	}
	return nil, err
}

// isDeadline reports whether the backend is reachable but too slow.
func isDeadline(err error) bool {
	var timeout net.Error
	return errors.As(err, &timeout) && timeout.Timeout() && !errors.As(err, new(*os.SyscallError))
}

func (x *exchange) leaveEndpoint() {
	if x.inFlight {
		x.inFlight = false
		x.endpoint.leave()
	}
}

// failureStatus returns the status for a request that got no response from a backend.
func (x *exchange) failureStatus() int {
	var bodyErr error
	if x.body != nil {
		bodyErr = x.body.failure()
	}
	switch {
	case errors.Is(bodyErr, errBodyTooLarge):
		return http.StatusRequestEntityTooLarge
	case errors.Is(bodyErr, os.ErrDeadlineExceeded):
		return http.StatusRequestTimeout
	case x.r.Context().Err() != nil:
		return statusClientClosed
	case bodyErr != nil:
		return http.StatusBadRequest
	case isDeadline(x.err):
		return http.StatusGatewayTimeout
	}
	return http.StatusBadGateway
}

// relay copies a response to the client.
func (x *exchange) relay(response *http.Response) {
	defer response.Body.Close()
	if response.StatusCode < http.StatusOK {
		x.respond(http.StatusBadGateway)
		return
	}
	removeHopHeaders(response.Header)
	h := x.w.Header()
	h["Content-Type"] = nil // keeps net/http from guessing one
	for name, values := range response.Header {
		h[name] = values
	}
	for name := range response.Trailer {
		h.Add("Trailer", name)
	}
	modifyHeaders(h, x.rule.ResponseHeaders)
	if strings.HasPrefix(h.Get("Content-Type"), "text/event-stream") {
		x.leaveEndpoint()
	}
	x.writeHeader(response.StatusCode)
	if x.err = x.copyBody(response); x.err != nil {
		panic(http.ErrAbortHandler) // the client must not take a truncated body for the whole
	}
	for name, values := range response.Trailer {
		h[http.TrailerPrefix+name] = values
	}
}

// copyBody passes on each part of the body as it arrives.
func (x *exchange) copyBody(response *http.Response) error {
	// A gRPC error has only headers, which must end the stream without being flushed first.
	if response.ContentLength == 0 || x.r.Method == http.MethodHead {
		return nil
	}
	flusher := x.w.(http.Flusher)
	if response.ContentLength < 0 {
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
		guard := x.r.ProtoMajor == 2 && (!last || x.sent > 0)
		if guard {
			x.setWriteDeadline(time.Now().Add(x.listener.server.config.Limits.Stall))
		}
		x.sent += int64(n)
		if _, err := x.w.Write(buffer[:n]); err != nil || last {
			return err
		}
		flusher.Flush()
		if guard {
			x.setWriteDeadline(time.Time{})
		}
	}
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
	if x.err = err; err != nil {
		x.respond(http.StatusBadGateway)
		return
	}
	defer client.Close()
	x.leaveEndpoint()
	x.record(response.StatusCode)
	modifyHeaders(response.Header, x.rule.ResponseHeaders)
	head := *response
	head.Body = nil
	if x.err = errors.Join(head.Write(buffered), buffered.Flush()); x.err != nil {
		return
	}
	var upstream sync.WaitGroup
	upstream.Go(func() {
		if _, err := io.Copy(backend, buffered.Reader); err != nil || closeWrite(backend) != nil {
			response.Body.Close()
		}
	})
	sent, err := io.Copy(client, backend)
	if x.sent = sent; err != nil || closeWrite(client) != nil {
		client.Close()
	}
	_ = client.SetReadDeadline(time.Now().Add(x.listener.server.config.Limits.Stall)) // fails if it is closed
	upstream.Wait()
}
