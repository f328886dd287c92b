package process

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"syscall"

	"github.com/troupe-sh/troupe/netproxy/ingress/control"
)

var errExited = errors.New("the proxy exited")

// session is a control connection to one proxy.
type session struct {
	path    string // of the control socket
	build   string // identifies the proxy's executable
	conn    *control.Conn
	done    chan struct{}               // closed when the connection has ended
	sockets map[uint16]*net.TCPListener // that the proxy has been sent; guarded by Proxy.mu

	mu      sync.Mutex
	lastID  uint64
	pending map[uint64]chan control.Message // the calls that wait for a response, by request ID
}

func openSession(ctx context.Context, path string) (*session, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", path)
	if err != nil {
		return nil, err
	}
	s := &session{path: path, conn: control.NewConn(conn.(*net.UnixConn)), done: make(chan struct{}), pending: map[uint64]chan control.Message{}}
	go s.receive()
	return s, nil
}

// dial connects to a proxy and returns copies of its listening sockets.
func dial(ctx context.Context, path string) (*session, map[uint16]*net.TCPListener, error) {
	s, err := openSession(ctx, path)
	if err != nil {
		return nil, nil, err
	}
	hello, err := s.call(ctx, control.Message{Op: control.OpHello}, nil)
	if err != nil {
		s.close()
		return nil, nil, err
	}
	s.build = hello.Build
	return s, hello.Sockets, nil
}

func (s *session) close() { s.conn.Close() }

func (s *session) receive() {
	defer close(s.done)
	defer s.close()
	for {
		m, err := s.conn.Receive()
		if err != nil {
			return
		}
		s.mu.Lock()
		response := s.pending[m.ID]
		delete(s.pending, m.ID)
		s.mu.Unlock()
		if response != nil {
			response <- m
			continue
		}
		for _, socket := range m.Sockets { // the caller has given up
			socket.Close()
		}
	}
}

func (s *session) call(ctx context.Context, request control.Message, sockets map[uint16]syscall.Conn) (control.Message, error) {
	response := make(chan control.Message, 1)
	s.mu.Lock()
	s.lastID++
	request.ID = s.lastID
	s.pending[request.ID] = response
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.pending, request.ID)
	}()

	if err := s.conn.Send(request, sockets); err != nil {
		s.close() // a partly sent message has corrupted the stream
		return control.Message{}, fmt.Errorf("%w: %w", errExited, err)
	}
	select {
	case m := <-response:
		if m.Error != "" {
			return m, errors.New(m.Error)
		}
		return m, nil
	case <-s.done:
		return control.Message{}, errExited
	case <-ctx.Done():
		return control.Message{}, ctx.Err()
	}
}
