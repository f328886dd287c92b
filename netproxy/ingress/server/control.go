package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"

	"github.com/troupe-sh/troupe/netproxy/ingress/control"
)

// Control serves the agent's connections on socket. It returns after the agent has retired the
// proxy and the proxy's clients have left. build identifies the running program to the agent.
func (s *Server) Control(socket *net.UnixListener, build string) {
	ctx, retire := context.WithCancel(context.Background())
	defer retire()
	go func() {
		for {
			conn, err := socket.AcceptUnix()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err != nil {
				pauseAfterAcceptError()
				continue
			}
			go s.serveAgent(control.NewConn(conn), build, retire)
		}
	}()
	<-ctx.Done()
	s.Wait() // a restarted agent still connects meanwhile, to drain endpoints
	socket.Close()
}

// serveAgent handles one connection of the agent. An error in sending a response is ignored,
// because the next Receive fails too.
func (s *Server) serveAgent(conn *control.Conn, build string, retired func()) {
	defer conn.Close()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for {
		request, err := conn.Receive()
		if err != nil {
			return
		}
		response := control.Message{ID: request.ID}
		var sockets map[uint16]syscall.Conn
		switch request.Op {
		case control.OpHello:
			if !s.isRetired() {
				response.Build = build
				sockets = s.Sockets()
			}
		case control.OpUpdate:
			if err := s.update(request); err != nil {
				response.Error = err.Error()
			}
		case control.OpDrain:
			go func() {
				if s.Drain(ctx, request.Address) == nil {
					_ = conn.Send(response, nil)
				}
			}()
			continue
		case control.OpFindings:
			go func() {
				response.Findings = s.Findings(ctx)
				_ = conn.Send(response, nil)
			}()
			continue
		case control.OpPing:
		case control.OpStats:
			response.Stats = s.Stats()
		case control.OpRetire:
			s.Retire()
			// Respond first: after retired, a proxy without clients exits immediately.
			_ = conn.Send(response, nil)
			retired()
			continue
		default:
			response.Error = fmt.Sprintf("unknown operation %q", request.Op)
		}
		_ = conn.Send(response, sockets)
	}
}

func (s *Server) update(request control.Message) error {
	if request.Update == nil {
		return errors.New("the request has no update")
	}
	return s.Apply(request.Update, request.Sockets)
}
