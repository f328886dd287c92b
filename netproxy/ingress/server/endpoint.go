package server

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const (
	// suspension is how long an endpoint that could not be reached is avoided.
	suspension     = 3 * time.Second
	maxIdleConns   = 1024 // per endpoint
	backendIdle    = 30 * time.Second
	maxReplyHeader = 256 << 10
	// http2Window is how much of an HTTP/2 backend's response the proxy buffers for a slow client. The default is 4 MiB.
	http2Window = 256 << 10
	http2Frame  = 16 << 10 // the protocol's minimum; each connection keeps a buffer for its largest frame
	// maxTransports bounds an endpoint's connection pools, of which each edit of a route's timeouts adds one.
	maxTransports = 32
	// transportIdle is below the keep-alive timeouts of common servers, 2 s and up. A request with a
	// body cannot be repeated if the server closes the connection at the moment when it is reused.
	transportIdle = 1500 * time.Millisecond
)

// backendProbes end a response that is being streamed when the endpoint's node is lost.
var backendProbes = net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 2 * time.Second, Count: 5}

// backend is a compiled [table.Backend].
type backend struct {
	endpoints  []*endpoint
	roundRobin atomic.Uint32
	activity   *activity // its requests in flight, and the time of the last one
	tracked    bool      // its idle time is reported, for scaling to zero
}

// endpoint holds the connections to one address. The backends that list the address share it.
type endpoint struct {
	spec     table.Endpoint
	address  string
	id       string // see affinityID
	serial   uint64 // differs from that of an earlier endpoint at the address
	backends int    // how many backends list it; guarded by Server.mu

	// users counts the requests in flight, plus one while the endpoint is in the table.
	users          atomic.Int64
	drained        chan struct{} // closed when users has reached zero
	suspendedUntil atomic.Pointer[time.Time]
	// needsProbe is set after a failed connection, and for a new address that no readiness check covers, until a probe succeeds.
	needsProbe        atomic.Bool
	detectedProtocols atomic.Pointer[supportedProtocols] // nil until it has been probed

	mu         sync.Mutex
	transports map[transportKey]*http.Transport
}

type transportKey struct {
	protocol table.Protocol
	timeouts table.Timeouts
}

// enterEndpoint selects an endpoint of a backend that is not in tried, and counts a request to it.
// It prefers an endpoint whose ID is in affinity. others reports whether more endpoints remain.
func (s *Server) enterEndpoint(name string, affinity []string, tried []*endpoint, now time.Time) (e *endpoint, others bool) {
	for {
		b := s.snapshot.Load().backends[name]
		if b == nil {
			return nil, false
		}
		// enter fails only if an update has just removed the endpoint, so the next round sees a newer table.
		e = b.pick(affinity, tried, now)
		if e == nil || e.enter() {
			return e, len(b.endpoints) > len(tried)+1
		}
	}
}

// pick returns the next endpoint in turn. It returns a suspended one only if there is no other.
func (b *backend) pick(affinity []string, tried []*endpoint, now time.Time) (fallback *endpoint) {
	for _, id := range affinity {
		if i := slices.IndexFunc(b.endpoints, func(e *endpoint) bool { return e.id == id && e.available(now) }); i >= 0 {
			return b.endpoints[i]
		}
	}
	first := uint(b.roundRobin.Add(1))
	for i := range uint(len(b.endpoints)) {
		e := b.endpoints[(first+i)%uint(len(b.endpoints))]
		if slices.Contains(tried, e) {
			continue
		}
		if e.available(now) {
			return e
		}
		fallback = e
	}
	return fallback
}

func (e *endpoint) available(now time.Time) bool {
	until := e.suspendedUntil.Load()
	return until == nil || now.After(*until)
}

func (e *endpoint) suspend() {
	e.suspendedUntil.Store(new(time.Now().Add(suspension)))
	e.needsProbe.Store(true)
}

// enter counts a request in flight. It returns false if the endpoint has been removed and has drained.
func (e *endpoint) enter() bool {
	for {
		n := e.users.Load()
		if n == 0 {
			return false
		}
		if e.users.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// leave drops one of e.users. The last one closes the idle connections and completes the drain.
func (e *endpoint) leave() {
	if e.users.Add(-1) > 0 {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, t := range e.transports {
		t.CloseIdleConnections()
	}
	close(e.drained)
}

// roundTrip sends a request to the endpoint.
func (e *endpoint) roundTrip(r *http.Request, protocol table.Protocol, timeouts table.Timeouts) (*http.Response, error) {
	r.URL.Scheme, r.URL.Host = "http", e.address
	if protocol == table.HTTP1TLS || protocol == table.H2 {
		r.URL.Scheme = "https"
	}
	return e.transport(transportKey{protocol, timeouts}).RoundTrip(r)
}

func (e *endpoint) transport(key transportKey) *http.Transport {
	e.mu.Lock()
	defer e.mu.Unlock()
	if t := e.transports[key]; t != nil {
		return t
	}
	t := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			dialer := e.dialer()
			dialer.Timeout = key.timeouts.Connect
			dialer.KeepAliveConfig = backendProbes
			conn, err := dialer.DialContext(ctx, "tcp", e.address)
			if err != nil {
				return nil, connectError{err}
			}
			bounded := stallConn{Conn: conn, timeout: key.timeouts.Send}
			if key.protocol == table.H2C || key.protocol == table.H2 {
				return &bounded, nil
			}
			return newHTTP1Conn(bounded), nil
		},
		// Pods have no certificates for their addresses that a public or cluster CA has signed.
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, TLSHandshakeTimeout: defaultTimeouts.Connect,
		ResponseHeaderTimeout: key.timeouts.Response, ExpectContinueTimeout: time.Second, MaxResponseHeaderBytes: maxReplyHeader,
		MaxIdleConnsPerHost: maxIdleConns, IdleConnTimeout: transportIdle, DisableCompression: true, Protocols: new(http.Protocols),
	}
	switch key.protocol {
	case table.H2C, table.H2:
		t.Protocols.SetUnencryptedHTTP2(key.protocol == table.H2C)
		t.Protocols.SetHTTP2(key.protocol == table.H2)
		t.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: http2Window, MaxReadFrameSize: http2Frame}
		t.IdleConnTimeout = backendIdle // HTTP/2 announces the end of a connection
	default:
		t.Protocols.SetHTTP1(true)
	}
	if e.transports == nil || len(e.transports) >= maxTransports { // the connections of dropped pools close when idle
		e.transports = map[transportKey]*http.Transport{}
	}
	e.transports[key] = t
	return t
}

// dialer returns a dialer that connects from the endpoint's source address, if it has one.
func (e *endpoint) dialer() *net.Dialer {
	if !e.spec.Source.IsValid() {
		return new(net.Dialer)
	}
	return &net.Dialer{
		LocalAddr: &net.TCPAddr{IP: e.spec.Source.AsSlice()},
		// Without this option, all endpoints together could have only one range of ephemeral ports.
		Control: func(_, _ string, raw syscall.RawConn) error {
			return raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1) })
		},
	}
}

// connectError reports that an endpoint could not be reached.
type connectError struct{ error }

func (e connectError) Unwrap() error { return e.error }

// endpointSet owns the endpoints. Server.mu guards it.
type endpointSet struct {
	active   map[table.Endpoint]*endpoint
	created  uint64      // how many endpoints there have been; the source of endpoint.serial
	draining []*endpoint // removed from the table; may still have requests in flight
}

// acquire compiles a backend, and reuses the endpoints that exist.
func (s *endpointSet) acquire(spec *table.Backend) *backend {
	b := &backend{endpoints: make([]*endpoint, len(spec.Endpoints)), tracked: spec.Tracked}
	for i, want := range spec.Endpoints {
		e := s.active[want]
		if e == nil {
			e = &endpoint{spec: want, address: want.Address.String(), id: affinityID(want.Address, want.External), drained: make(chan struct{})}
			s.created++
			e.serial = s.created
			e.needsProbe.Store(want.External)
			e.users.Store(1) // the table's own reference
			s.active[want] = e
		}
		e.backends++
		b.endpoints[i] = e
	}
	return b
}

// release removes the endpoints that only these backends listed. The backends must have left the table.
func (s *endpointSet) release(backends []*backend) {
	for _, b := range backends {
		for _, e := range b.endpoints {
			e.backends--
			if e.backends == 0 {
				delete(s.active, e.spec)
				s.draining = append(s.draining, e)
				e.leave()
			}
		}
	}
	s.draining = slices.DeleteFunc(s.draining, func(e *endpoint) bool { return e.users.Load() == 0 })
}

func (s *endpointSet) drainingAt(addr netip.Addr) (found []*endpoint) {
	for _, e := range s.draining {
		if e.spec.Address.Addr() == addr {
			found = append(found, e)
		}
	}
	return found
}
