package sdk

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// Transport describes a connection that [Dial] and [DialCluster] do not cover, such as
// one that uses a proxy or obtains its tokens from a plugin.
type Transport struct {
	// Address names the agent or the servers in error messages.
	Address string
	// Dial opens a connection, without a TLS handshake. It is required.
	Dial func(context.Context) (net.Conn, error)
	// TLS must have its ServerName set. Leave TLS nil only for an agent's unix socket.
	TLS *tls.Config
	// Authorization, if not nil, returns the Authorization header of each call, such as
	// "Bearer TOKEN". An empty header is not sent.
	Authorization func(context.Context) (string, error)
	// Impersonate holds Kubernetes' Impersonate-* headers, to make each call as another user.
	// An agent that does not support this refuses the calls.
	Impersonate http.Header
	// LeaderWait is how long a call is repeated while the server rejects it for lack of a leader,
	// as during an election. By default, such a call fails with [ErrUnavailable].
	LeaderWait time.Duration
	// OnLeaderWait, if not nil, is called when such a wait begins, and its result when the wait ends.
	OnLeaderWait func() (done func())
	// Intercept, if not nil, wraps each attempt of a request or a list, for example to limit or log
	// it. Watches, transfers and other streams do not pass through it. It must call send once.
	Intercept func(ctx context.Context, method string, send func(context.Context) error) error
}

// DialTransport returns a client that connects through t. The client connects on the
// first call and reconnects automatically.
func DialTransport(t Transport) (*Client, error) {
	if t.Dial == nil {
		return nil, errors.New("the transport has no Dial function")
	}
	return t.client(t.Dial)
}

// client returns a client that uses the credentials of t for all servers.
func (t Transport) client(servers ...dialFunc) (*Client, error) {
	t.TLS, t.Impersonate = t.TLS.Clone(), t.Impersonate.Clone()
	trust := insecure.NewCredentials()
	if t.TLS != nil {
		trust = credentials.NewTLS(t.TLS)
	}
	var options []grpc.DialOption
	if t.Authorization != nil {
		options = append(options, grpc.WithPerRPCCredentials(authorization(t.Authorization)))
	}
	if as := impersonation(t.Impersonate); len(as) > 0 {
		options = append(options, grpc.WithChainUnaryInterceptor(as.unary), grpc.WithChainStreamInterceptor(as.stream))
	}
	c, err := dialServers(t.Address, servers, trust, options...)
	if err == nil {
		c.transport = t
		c.conn.leaderWait = t.LeaderWait
		c.conn.onLeaderWait = t.OnLeaderWait
		c.conn.intercept = t.Intercept
	}
	return c, err
}

// authorization adapts [Transport.Authorization] to gRPC.
type authorization func(context.Context) (string, error)

// GetRequestMetadata implements [credentials.PerRPCCredentials].
func (a authorization) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	header, err := a(ctx)
	if err != nil || header == "" {
		return nil, err
	}
	return map[string]string{"authorization": header}, nil
}

// RequireTransportSecurity implements [credentials.PerRPCCredentials]. An agent's unix
// socket accepts tokens without TLS.
func (authorization) RequireTransportSecurity() bool { return false }
