package stream

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/gorilla/websocket"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/streaming/pkg/httpstream/wsstream"

	"github.com/troupe-sh/troupe/internal/linger"
	"github.com/troupe-sh/troupe/runtime/logs"
)

// serveLogSocket sends a log over a WebSocket: an empty message, and then chunks of the log.
func (s *Streams) serveLogSocket(w http.ResponseWriter, r *http.Request, path string, o logs.Options) {
	protocols := wsstream.NewDefaultReaderProtocols()
	requested := websocket.Subprotocols(r)
	isSupported := func(protocol string) bool {
		_, ok := protocols[protocol]
		return ok
	}
	if len(requested) > 0 && !slices.ContainsFunc(requested, isSupported) { // wsstream would wait for ever
		supported := slices.DeleteFunc(slices.Sorted(maps.Keys(protocols)), func(p string) bool { return p == "" })
		writeError(w, apierrors.NewBadRequest(fmt.Sprintf("WebSocket subprotocol %s is not supported for logs: request %s, or no subprotocol", strings.Join(requested, ", "), strings.Join(supported, " or "))))
		return
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	from, to := io.Pipe()
	defer from.Close()
	go func() { to.CloseWithError(logs.Read(ctx, path, o, to)) }()
	const emptyMessageFirst = true
	err := wsstream.NewReader(from, emptyMessageFirst, protocols).Copy(logSocketWriter{linger.ResponseWriter(w), cancel}, r)
	if err != nil && ctx.Err() == nil {
		s.config.Log.Debug("log stream ended early", "path", path, "error", err)
	}
}

// maxLogFrameBytes limits a log client's frames, which wsstream holds although it ignores them.
const maxLogFrameBytes = 32 << 10

// logSocketWriter is a ResponseWriter whose hijacked connection is a [logSocket].
type logSocketWriter struct {
	http.ResponseWriter
	cancel context.CancelFunc
}

// Hijack implements [http.Hijacker].
func (w logSocketWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, rw, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}
	socket := &logSocket{Conn: conn, cancel: w.cancel, in: rw.Reader}
	return socket, bufio.NewReadWriter(bufio.NewReader(socket), rw.Writer), nil
}

// logSocket fails at a frame over maxLogFrameBytes, and stops following the log when it is closed.
type logSocket struct {
	net.Conn
	cancel context.CancelFunc
	in     *bufio.Reader
	rest   io.LimitedReader // of the current frame
}

// Close implements [net.Conn].
func (l *logSocket) Close() error {
	l.cancel()
	return l.Conn.Close()
}

// Read implements [net.Conn].
func (l *logSocket) Read(b []byte) (int, error) {
	if l.rest.N == 0 {
		frame, err := peekWebSocketFrame(l.in, maxLogFrameBytes)
		if err != nil {
			return 0, err
		}
		l.rest = io.LimitedReader{R: l.in, N: frame.headerBytes + frame.payloadBytes}
	}
	return l.rest.Read(b)
}
