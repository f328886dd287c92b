package stream

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/util/proxy"
	"k8s.io/cri-streaming/pkg/streaming/portforward"
	"k8s.io/streaming/pkg/httpstream/wsstream"

	"github.com/troupe-sh/troupe/internal/linger"
	"github.com/troupe-sh/troupe/internal/usage"
)

const (
	// maxForwarded limits the connections to a namespace's pods, because one request can carry any number of them.
	maxForwarded = 2000
	// maxChannelPorts follows from the protocol: a port takes two WebSocket channels, whose number is one byte.
	maxChannelPorts = 128
)

// ServePortForward forwards a client's connections to a pod's ports until it disconnects. It supports SPDY,
// SPDY tunneled in a WebSocket, and WebSocket channels.
func (s *Streams) ServePortForward(w http.ResponseWriter, r *http.Request, p *corev1.Pod, o *corev1.PodPortForwardOptions) {
	w = linger.ResponseWriter(w) // so that the client gets the last bytes before the connection closes
	if wsstream.IsWebSocketRequestWithTunnelingProtocol(r) {
		inside := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.forward(tunnel{w}, r, p, o) })
		proxy.NewTunnelingHandler(inside).ServeHTTP(w, r)
		return
	}
	s.forward(w, r, p, o)
}

func (s *Streams) forward(w http.ResponseWriter, r *http.Request, p *corev1.Pod, o *corev1.PodPortForwardOptions) {
	for _, port := range o.Ports {
		if port < 1 || port > 65535 {
			writeError(w, apierrors.NewBadRequest(fmt.Sprintf("port %d of pod %s: must be between 1 and 65535", port, p.Name)))
			return
		}
	}
	if wsstream.IsWebSocketRequest(r) && len(o.Ports) == 0 {
		writeError(w, apierrors.NewBadRequest("port forwarding over a WebSocket without SPDY must specify its ports, for example ?ports=80"))
		return
	}
	if wsstream.IsWebSocketRequest(r) && len(o.Ports) > maxChannelPorts {
		writeError(w, apierrors.NewBadRequest(fmt.Sprintf("a WebSocket without SPDY can forward at most %d ports: use several requests", maxChannelPorts)))
		return
	}
	session, err := s.openSession(w, r, p.Namespace)
	if err != nil {
		writeError(w, err)
		return
	}
	defer session.end()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel() // ends the connections of a client that has gone
	r = r.WithContext(ctx)
	to := forwarder{s, p.Namespace, ctx}
	if !session.webSocket {
		forwardSPDY(session, r, p, countedForwarder{to, session.streams})
		return
	}
	portforward.ServePortForward(session, r, to, p.Name, string(p.UID),
		&portforward.V4Options{Ports: o.Ports}, idleTimeout, creationTimeout, portforward.SupportedProtocols)
}

// forwarder dials the pod for one client.
type forwarder struct {
	*Streams
	namespace string
	clientCtx context.Context // canceled when the client disconnects
}

// PortForward implements [portforward.PortForwarder].
func (f forwarder) PortForward(_ context.Context, _, uid string, port int32, client io.ReadWriteCloser) error {
	if !f.forwarded.TryAcquire(f.namespace, 1, usage.Limit[int]{PerOwner: maxForwarded}) {
		return fmt.Errorf("namespace %q has %d forwarded connections on this node: close some, or use a Service", f.namespace, maxForwarded)
	}
	// The connection counts until both directions have ended. The client's can outlast this call.
	input, endInput := context.WithCancel(f.clientCtx)
	defer func() { context.AfterFunc(input, func() { f.forwarded.Release(f.namespace, 1) }) }()
	conn, err := f.config.Runtime.Dial(f.clientCtx, uid, uint16(port))
	if err != nil {
		endInput()
		return err
	}
	defer conn.Close()
	unregister := context.AfterFunc(f.clientCtx, func() { conn.Close() })
	defer unregister()
	go func() {
		defer endInput()
		// Pass on a half-close: the client may still be reading.
		_, _ = io.Copy(conn, client)
		if half, ok := conn.(interface{ CloseWrite() error }); ok {
			_ = half.CloseWrite()
		}
		_, _ = io.Copy(io.Discard, client) // what the pod did not accept would stay queued, even after the session
	}()
	_, err = io.Copy(client, conn)
	if f.clientCtx.Err() != nil {
		return nil // the client has disconnected
	}
	return err
}

// tunnel is the ResponseWriter for SPDY in a WebSocket. The tunneling handler expects the upgrade response on
// the hijacked connection, as from a proxied server.
type tunnel struct{ http.ResponseWriter }

// WriteHeader implements [http.ResponseWriter].
func (t tunnel) WriteHeader(code int) {
	if code != http.StatusSwitchingProtocols {
		t.ResponseWriter.WriteHeader(code)
	}
}

// Hijack implements [http.Hijacker].
func (t tunnel) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	hijacker, ok := t.ResponseWriter.(http.Hijacker)
	if !ok {
		return nil, nil, errors.New("the connection cannot be upgraded")
	}
	conn, _, err := hijacker.Hijack()
	if err != nil {
		return nil, nil, err
	}
	answer := http.Response{StatusCode: http.StatusSwitchingProtocols, ProtoMajor: 1, ProtoMinor: 1, Header: t.Header()}
	if err := answer.Write(conn); err != nil {
		conn.Close()
		return nil, nil, err
	}
	return conn, bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn)), nil
}
