package stream

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/streaming/pkg/httpstream/wsstream"
)

// session is the ResponseWriter of an exec, attach or port-forward request. Its hijacked connection counts the
// client's frames before the protocol library reads them.
type session struct {
	http.ResponseWriter
	memory    *account
	streams   *spdyStreams
	log       *slog.Logger
	webSocket bool // otherwise SPDY
	command   bool // exec or attach

	ctx    context.Context // canceled when the client disconnects or its input is refused
	cancel context.CancelCauseFunc
	ended  chan struct{}
	conn   net.Conn // nil until it is hijacked
}

// openSession returns a session, which the caller must end.
func (s *Streams) openSession(w http.ResponseWriter, r *http.Request, namespace string) (*session, error) {
	if !s.memory.TryAcquire(namespace, sessionBytes, memoryLimit) {
		return nil, apierrors.NewTooManyRequests(errMemoryLimit.Error(), 0)
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	memory := &account{ledger: &s.memory, namespace: namespace, timeout: s.memoryTimeout, charged: sessionBytes}
	return &session{
		ResponseWriter: w, log: s.config.Log, webSocket: wsstream.IsWebSocketRequest(r),
		memory: memory, streams: newSPDYStreams(memory),
		ctx: ctx, cancel: cancel, ended: make(chan struct{}),
	}, nil
}

// end disconnects the client and releases the memory. It does not wait for the library to close its [sessionConn],
// which SPDY does in the background.
func (s *session) end() {
	s.cancel(nil)
	close(s.ended)
	s.memory.close()
	if s.conn != nil {
		s.conn.Close()
	}
}

// Hijack implements [http.Hijacker].
func (s *session) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, rw, err := http.NewResponseController(s.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}
	early, _ := rw.Reader.Peek(rw.Reader.Buffered()) // cannot fail
	in := bufio.NewReader(io.MultiReader(bytes.NewReader(bytes.Clone(early)), conn))
	var frames frameSource = &webSocketFrames{session: s, in: in}
	if !s.webSocket {
		if frames, err = newSPDYFrames(s, in); err != nil {
			conn.Close()
			return nil, nil, err
		}
	}
	s.conn = conn
	counted := &sessionConn{Conn: conn, session: s, frames: frames, rest: io.LimitedReader{R: in}}
	return counted, bufio.NewReadWriter(bufio.NewReader(counted), bufio.NewWriter(counted)), nil
}

// frameSource finds and counts the frames in a client's input.
type frameSource interface {
	// next admits a frame, which consists of prefix and the next n bytes of the input.
	next() (prefix []byte, n int64, err error)
}

// sessionConn is the connection that the protocol library uses.
type sessionConn struct {
	net.Conn
	session *session
	frames  frameSource

	// The unread parts of the current frame.
	prefix []byte
	rest   io.LimitedReader
}

// Read implements [net.Conn]. WebSocket and SPDY read continuously, so a disconnect shows as an error here.
func (c *sessionConn) Read(b []byte) (int, error) {
	n, err := c.readFrame(b)
	s := c.session
	if err != nil {
		s.cancel(err)
	}
	if isRefusal(err) {
		s.log.Warn("closing an exec, attach or port-forward session", "namespace", s.memory.namespace, "error", err)
		if s.command {
			<-s.ended // the status goes first, because clients take a close without one for success
		}
	}
	return n, err
}

func (c *sessionConn) readFrame(b []byte) (n int, err error) {
	if len(c.prefix) == 0 && c.rest.N == 0 {
		if c.prefix, c.rest.N, err = c.frames.next(); err != nil {
			return 0, err
		}
	}
	if len(c.prefix) == 0 {
		return c.rest.Read(b)
	}
	n = copy(b, c.prefix)
	c.prefix = c.prefix[n:]
	return n, nil
}

// Close implements [net.Conn]. SPDY calls it once no streams are left.
func (c *sessionConn) Close() error {
	c.session.cancel(nil)
	c.session.memory.close()
	return c.Conn.Close()
}

func isRefusal(err error) bool {
	return errors.Is(err, errMemoryLimit) || errors.Is(err, errControlFrame)
}
