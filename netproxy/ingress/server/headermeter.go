package server

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptrace"
	"sync"
)

// headerMeter counts a response's header while it arrives on an HTTP/1 connection, because a backend can
// send most of a large header and then stall. While conn is set, conn.mu guards arrived and held.
type headerMeter struct {
	trace   httptrace.ClientTrace
	conn    *http1Conn
	arrived int // the cost of the bytes read, which can include the start of the body
	held    holding
}

var headerMeters = sync.Pool{New: func() any {
	m := new(headerMeter)
	m.trace.GotConn = m.attach
	return m
}}

// meteredRoundTrip calls send, which sends one request with ctx, and counts the response's header against x.memory.
func (x *exchange) meteredRoundTrip(send func(ctx context.Context) (*http.Response, error)) (*http.Response, error) {
	m := headerMeters.Get().(*headerMeter)
	m.held = holding{load: x.memory.load, namespace: x.memory.namespace}
	response, err := send(httptrace.WithClientTrace(x.r.Context(), &m.trace))
	m.detach()
	headerMeters.Put(m)
	if err != nil {
		return nil, err
	}
	if err := x.memory.add(headerCost(response.Header) + headerCost(response.Trailer)); err != nil {
		response.Body.Close()
		return nil, err
	}
	return response, nil
}

func (m *headerMeter) attach(info httptrace.GotConnInfo) {
	m.detach() // the transport can retry on another connection
	if m.conn = http1ConnOf(info.Conn); m.conn != nil {
		m.conn.begin(m, info)
	}
}

func (m *headerMeter) detach() {
	if m.conn != nil {
		m.conn.end(m)
	}
	m.conn = nil
	m.arrived = 0
	m.held.release()
}

// beforeRead counts what has arrived. The transport needs more, so all of that belongs to the header.
func (m *headerMeter) beforeRead() error { return m.held.add(m.arrived - m.held.bytes) }

func (m *headerMeter) afterRead(p []byte) {
	m.arrived += len(p) + fieldBytes*bytes.Count(p, []byte{'\n'})
}

func headerCost(h http.Header) (n int) {
	for name, values := range h {
		n += len(name) + fieldBytes*max(len(values), 1)
		for _, value := range values {
			n += len(value)
		}
	}
	return n
}
