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
	socket := filepath.Join(t.TempDir(), "s")
	stubAgent{create: func(context.Context) error { return status.Error(codes.Internal, "a bug") }}.listen(t, socket)
	maps := sdk.For[*corev1.ConfigMap](dial(t, socket)).Namespace("default")
	if _, err := maps.Create(t.Context(), configMap("a"), metav1.CreateOptions{}); !errors.Is(err, sdk.ErrOutcomeUnknown) {
		t.Errorf("got %v", err)
	}
}

// A stopping agent cancels its calls, although the client's context is still live.
func TestAWatchResumesAfterTheAgentCancelsIt(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	turns := 0
	stubAgent{watch: func() error {
		if turns++; turns == 3 {
			cancel()
		}
		return status.FromContextError(context.Canceled).Err()
	}}.listen(t, socket)
	cache := sdk.NewCache(sdk.For[*corev1.ConfigMap](dial(t, socket)), sdk.CacheOptions[*corev1.ConfigMap]{})
	if err := cache.Run(ctx); !errors.Is(err, context.Canceled) || turns != 3 {
		t.Errorf("it ended after %d turns: %v", turns, err)
	}
}

func TestACallThatWaitedForTheAgentHasItsOwnTime(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	c := dial(t, socket)
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	if _, err := maps.Create(t.Context(), configMap("a"), metav1.CreateOptions{}); !errors.Is(err, sdk.ErrNoAgent) {
		t.Fatalf("no agent: %v", err)
	}
	asked := false
	stubAgent{create: func(ctx context.Context) error {
		asked = true
		if until, ok := ctx.Deadline(); ok {
			t.Errorf("it must be done at %s", until)
		}
		return status.Error(codes.Unimplemented, "no")
	}}.listen(t, socket)
	if _, err := maps.Create(t.Context(), configMap("a"), metav1.CreateOptions{}); err == nil || !asked {
		t.Errorf("asked: %v, %v", asked, err)
	}
}
