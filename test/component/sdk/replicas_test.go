package sdk_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/apiserver/objects"
	"github.com/troupe-sh/troupe/cluster/storage"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
	"github.com/troupe-sh/troupe/test/lab"
)

// This is the fixture for tests with several API servers. They share one journal, the in-memory datastore, so no Raft
// is involved. A leaderless replica fails its leadership checks and writes with 503. Every client is clusterAdmin.

var clusterAdmin = &user.DefaultInfo{Name: "admin", Groups: []string{user.SystemPrivilegedGroup, user.AllAuthenticated}}

// replica is an additional API server on a test server's journal. It listens with TLS on loopback.
type replica struct {
	*httptest.Server
	api *apiserver.Server

	dropsResponses atomic.Bool // it handles requests, but everything that it sends is lost
	leaderless     atomic.Bool
	slowHandshake  atomic.Bool  // longer than the head start that the SDK gives a server
	streams        atomic.Int32 // open gRPC streams
}

func startReplica(t *testing.T, s *apiservertest.Server) *replica {
	t.Helper()
	r := &replica{}
	verify := func(context.Context) error {
		if r.leaderless.Load() {
			return apierrors.NewServiceUnavailable("no leader")
		}
		return nil
	}
	commit := func(ctx context.Context, c *command.Commit) (*command.Committed, error) {
		if err := verify(ctx); err != nil {
			return nil, err
		}
		return s.Commit(ctx, c)
	}
	r.api = must.Get(apiserver.New(apiserver.Config{
		Store:    storage.New(storage.Config{Hub: s.Journal.Hub(), Verify: verify, Commit: commit}),
		Identify: func(*tls.ConnectionState) (user.Info, error) { return clusterAdmin, nil },
		Streams:  &apiserver.Relay{}, Done: t.Context().Done(), Log: slog.New(slog.DiscardHandler),
	}))(t)
	rpc := grpc.NewServer(grpc.StreamInterceptor(func(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		r.streams.Add(1)
		defer r.streams.Add(-1)
		return handle(service, stream)
	}))
	messages.RegisterObjectsServer(rpc, objects.New(r.api.Handler(nil), s.Journal.Hub()))
	r.Server = httptest.NewUnstartedServer(r.api.Handler(rpc))
	r.Listener, r.EnableHTTP2 = lossyListener{r.Listener, &r.dropsResponses}, true
	r.TLS = &tls.Config{VerifyConnection: func(tls.ConnectionState) error {
		if r.slowHandshake.Load() {
			time.Sleep(1200 * time.Millisecond)
		}
		return nil
	}}
	r.StartTLS()
	t.Cleanup(r.stop)
	return r
}

func (r *replica) stop() {
	r.Listener.Close()
	r.CloseClientConnections()
	r.Close()
}

func (r *replica) waitForStreams(t *testing.T, want int32) {
	t.Helper()
	lab.Eventually(t, testTimeout, "the server has the expected watches", func() error {
		if n := r.streams.Load(); n != want {
			return fmt.Errorf("got %d, want %d", n, want)
		}
		return nil
	})
}

// configMapsAt returns a new client that tries the replicas in order.
func configMapsAt(t *testing.T, replicas ...*replica) sdk.Objects[*corev1.ConfigMap] {
	t.Helper()
	roots := replicas[0].Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	// All httptest servers share one certificate, which is valid for example.com.
	credential := &sdk.Credential{TLS: &tls.Config{RootCAs: roots, ServerName: "example.com"}}
	for _, r := range replicas {
		credential.Servers = append(credential.Servers, r.Listener.Addr().String())
	}
	c := must.Get(sdk.DialCluster(credential))(t)
	t.Cleanup(func() { c.Close() })
	return sdk.For[*corev1.ConfigMap](c).Namespace("default")
}

type lossyListener struct {
	net.Listener
	drop *atomic.Bool
}

func (l lossyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return lossyConn{conn, l.drop}, err
}

type lossyConn struct {
	net.Conn
	drop *atomic.Bool
}

func (c lossyConn) Write(b []byte) (int, error) {
	if c.drop.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}
