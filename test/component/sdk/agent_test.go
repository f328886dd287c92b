package sdk_test

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// stubAgent responds with the results of its functions.
type stubAgent struct {
	messages.UnimplementedObjectsServer
	create func(context.Context) error
	watch  func() error
}

func (a stubAgent) CreateObject(ctx context.Context, _ *messages.CreateObject) (*messages.Object, error) {
	return nil, a.create(ctx)
}

func (a stubAgent) WatchObjects(messages.Objects_WatchObjectsServer) error { return a.watch() }

func (a stubAgent) listen(t *testing.T, socket string) {
	t.Helper()
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	messages.RegisterObjectsServer(s, a)
	go func() { _ = s.Serve(l) }() // until it is stopped
	t.Cleanup(s.Stop)
}

func TestAnInternalErrorLeavesTheOutcomeUnknown(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "s")
	stubAgent{create: func(context.Context) error { return status.Error(codes.Internal, "a bug") }}.listen(t, socket)
	maps := sdk.For[*corev1.ConfigMap](dial(t, socket)).Namespace("default")
	if _, err := maps.Create(t.Context(), configMap("a"), metav1.CreateOptions{}); !errors.Is(err, sdk.ErrOutcomeUnknown) {
		t.Errorf("got %v, want ErrOutcomeUnknown", err)
	}
}

// A stopping agent cancels its calls, although the client's context is still live.
func TestAWatchResumesAfterTheAgentCancelsIt(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "s")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	attempts := 0
	stubAgent{watch: func() error {
		if attempts++; attempts == 3 {
			cancel()
		}
		return status.FromContextError(context.Canceled).Err()
	}}.listen(t, socket)
	cache := sdk.NewCache(sdk.For[*corev1.ConfigMap](dial(t, socket)), sdk.CacheOptions[*corev1.ConfigMap]{})
	if err := cache.Run(ctx); !errors.Is(err, context.Canceled) || attempts != 3 {
		t.Errorf("the cache stopped after %d attempts with %v, want 3 and context.Canceled", attempts, err)
	}
}

// The client waits only briefly for an agent that was down. That timeout must not become the deadline of the call.
func TestACallAfterAReconnectHasNoDeadline(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "s")
	c := dial(t, socket)
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	if _, err := maps.Create(t.Context(), configMap("a"), metav1.CreateOptions{}); !errors.Is(err, sdk.ErrNoAgent) {
		t.Fatalf("no agent: %v", err)
	}
	called := false
	stubAgent{create: func(ctx context.Context) error {
		called = true
		if until, ok := ctx.Deadline(); ok {
			t.Errorf("the call has the deadline %s, want none", until)
		}
		return status.Error(codes.Unimplemented, "no")
	}}.listen(t, socket)
	if _, err := maps.Create(t.Context(), configMap("a"), metav1.CreateOptions{}); err == nil || !called {
		t.Errorf("agent called: %v, error: %v; want the agent's error", called, err)
	}
}
