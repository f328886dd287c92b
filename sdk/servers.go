package sdk

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// headStart is how long a server has to accept a connection before the next one is tried as well.
const headStart = time.Second

// keepaliveFor detects a server that has stopped responding. Every release serves gRPC through
// net/http, which does not limit the rate of pings.
func keepaliveFor(servers int) grpc.DialOption {
	timeout := 5 * time.Second
	if servers == 1 { // there is no alternative, so tolerate a longer stall
		timeout = 20 * time.Second
	}
	// Without pings between calls, calls with short deadlines would never detect the failure.
	return grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: timeout, PermitWithoutStream: true})
}

type dialFunc = func(context.Context) (net.Conn, error)

// serverPool sends calls to one server at a time. Each server has its own connection, which is
// opened on demand, so a failover does not interrupt calls that still make progress.
type serverPool struct {
	servers []*serverConn
	current atomic.Pointer[serverChoice]

	// See the fields of [Transport].
	leaderWait   time.Duration
	onLeaderWait func() (done func())
	intercept    func(ctx context.Context, method string, send func(context.Context) error) error

	lifetime context.Context //nolint:containedctx // ends with Close
	cancel   context.CancelFunc
}

// serverChoice is the server that receives the calls.
type serverChoice struct {
	index      int
	failedOver bool // the server before it has failed a call since the last pick
}

func newServerPool(dialers []dialFunc, options []grpc.DialOption) (*serverPool, error) {
	if len(dialers) == 0 {
		return nil, errors.New("no server address is specified")
	}
	p := &serverPool{}
	p.current.Store(&serverChoice{})
	p.lifetime, p.cancel = context.WithCancel(context.Background())
	for _, dial := range dialers {
		s := &serverConn{dial: dial}
		var err error
		// The target is a placeholder: dial chooses the address.
		s.ClientConn, err = grpc.NewClient("passthrough:///troupe", append([]grpc.DialOption{
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dial(ctx) }),
			grpc.WithChainUnaryInterceptor(s.unary),
			grpc.WithChainStreamInterceptor(s.stream),
		}, options...)...)
		if err != nil {
			return nil, errors.Join(err, p.Close())
		}
		p.servers = append(p.servers, s)
	}
	return p, nil
}

// Close closes all connections.
func (p *serverPool) Close() (err error) {
	p.cancel()
	for _, s := range p.servers {
		err = errors.Join(err, s.Close())
	}
	return err
}

func (p *serverPool) closed() bool { return p.lifetime.Err() != nil }

// untilClosed returns a context that Close cancels with the cause [ErrClosed].
func (p *serverPool) untilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(p.lifetime, func() { cancel(ErrClosed) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// pick returns the index of the first server, counting from the current one, that completes its
// handshake. If none does, it returns the current one, where a call will fail with the cause.
func (p *serverPool) pick(ctx context.Context) int {
	choice := p.current.Load()
	picked := p.firstConnected(ctx, *choice)
	if picked != choice.index || choice.failedOver {
		p.current.CompareAndSwap(choice, &serverChoice{index: picked})
	}
	return picked
}

func (p *serverPool) firstConnected(ctx context.Context, from serverChoice) int {
	current, n := from.index, len(p.servers)
	if n == 1 || p.servers[current].GetState() == connectivity.Ready {
		return current
	}
	connect := func(ctx context.Context, i int) (int, error) {
		index := (current + i) % n
		return index, p.servers[index].connect(ctx)
	}
	keepOpen := func(int) {} // a connection that succeeds late stays in the pool
	// A server that has just rejected a call is still connected, and would win against a slow handshake.
	previous := (current + n - 1) % n
	previousIsLastResort := from.failedOver && p.servers[previous].GetState() == connectivity.Ready
	candidates := n
	if previousIsLastResort {
		candidates--
		if deadline, ok := ctx.Deadline(); ok { // leave time for the call itself
			var cancel context.CancelFunc
			allHeadStarts := time.Duration(candidates) * headStart
			ctx, cancel = context.WithTimeout(ctx, max(time.Until(deadline)/2, allHeadStarts))
			defer cancel()
		}
	}
	picked, err := firstSuccess(ctx, candidates, connect, keepOpen)
	if err != nil && previousIsLastResort {
		picked, err = connect(ctx, n-1)
	}
	if err != nil {
		return current
	}
	return picked
}

// failOverFrom sends later calls to the server after the given one, unless they have already moved.
func (p *serverPool) failOverFrom(index int) {
	next := &serverChoice{index: (index + 1) % len(p.servers), failedOver: true}
	for {
		choice := p.current.Load()
		if choice.index != index || p.current.CompareAndSwap(choice, next) {
			return
		}
	}
}

// dial opens a plain connection to the server that receives the calls.
func (p *serverPool) dial(ctx context.Context) (net.Conn, error) {
	return p.servers[p.pick(ctx)].dial(ctx)
}

// firstSuccess starts n attempts in order, each after a failure or after [headStart]. It returns
// the first successful result, cancels the other attempts, and passes late results to discard.
func firstSuccess[T any](ctx context.Context, n int, attempt func(context.Context, int) (T, error), discard func(T)) (none T, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	succeeded, failed := make(chan T), make(chan error, n)
	var errs []error
	for i := 0; len(errs) < n; i++ {
		if i < n {
			go func() {
				result, err := attempt(ctx, i)
				if err != nil {
					failed <- err
					return
				}
				select {
				case succeeded <- result:
				case <-ctx.Done():
					discard(result)
					failed <- ctx.Err()
				}
			}()
		}
		select {
		case result := <-succeeded:
			return result, nil
		case err := <-failed:
			errs = append(errs, err)
		case <-time.After(headStart):
		}
	}
	return none, errors.Join(errs...)
}

// serverConn is the connection to one server.
type serverConn struct {
	*grpc.ClientConn
	dial dialFunc
}

// connect waits for the result of the current connection attempt.
func (s *serverConn) connect(ctx context.Context) error {
	for {
		state := s.GetState()
		switch state {
		case connectivity.Ready:
			return nil
		case connectivity.TransientFailure, connectivity.Shutdown:
			return ErrNoAgent
		case connectivity.Idle:
			s.Connect()
		}
		if !s.WaitForStateChange(ctx, state) {
			return ctx.Err()
		}
	}
}

// reconnect reports whether a call failed before it was sent, and the server is reachable now.
// gRPC fails all calls during its backoff, even if the agent has restarted in the meantime.
func (s *serverConn) reconnect(ctx context.Context, err error, p *peer.Peer) bool {
	if status.Code(err) != codes.Unavailable || p.Addr != nil {
		return false
	}
	conn, err := s.dial(ctx)
	if err != nil {
		return false
	}
	conn.Close() // only a test of reachability
	s.ResetConnectBackoff()
	ctx, cancel := context.WithTimeout(ctx, connectTimeout) // the handshake can still fail
	defer cancel()
	for {
		state := s.GetState()
		if state == connectivity.Ready || state == connectivity.Shutdown {
			return state == connectivity.Ready
		}
		s.Connect()
		if !s.WaitForStateChange(ctx, state) {
			return false
		}
	}
}

// unary is a gRPC interceptor that repeats an unsent call once, if the server is reachable again.
func (s *serverConn) unary(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
	var p peer.Peer
	err := invoke(ctx, method, request, reply, conn, append(o, grpc.Peer(&p))...)
	if !s.reconnect(ctx, err, &p) {
		return err
	}
	return invoke(ctx, method, request, reply, conn, o...)
}

// stream is like unary, for streaming calls.
func (s *serverConn) stream(ctx context.Context, d *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, d, conn, method, o...)
	if !s.reconnect(ctx, err, &peer.Peer{}) { // a stream that was sent fails later
		return stream, err
	}
	return open(ctx, d, conn, method, o...)
}
