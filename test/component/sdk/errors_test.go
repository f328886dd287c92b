package sdk_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// dialMock returns a client of a server that passes every call to handle.
func dialMock(t *testing.T, handle func(*grpc.Server, grpc.ServerStream) error) *sdk.Client {
	t.Helper()
	l := must.Get(net.Listen("unix", filepath.Join(t.TempDir(), "s")))(t)
	var s *grpc.Server
	s = grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error { return handle(s, stream) }))
	go func() { _ = s.Serve(l) }() // until Stop
	t.Cleanup(s.Stop)
	return dial(t, l.Addr().String())
}

// callEveryMethod calls each method of Client and Objects that takes a context, and returns the
// errors by name.
func callEveryMethod(ctx context.Context, c *sdk.Client, except ...string) map[string]error {
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	errs := map[string]error{
		"All":   firstError(maps.All(ctx, metav1.ListOptions{})),
		"Watch": firstError(maps.Watch(ctx, metav1.ListOptions{})),
	}
	for _, receiver := range []any{c, maps} {
		for method, function := range reflect.ValueOf(receiver).Methods() {
			if slices.Contains(except, method.Name) {
				continue
			}
			signature := function.Type()
			if _, done := errs[method.Name]; done || signature.NumIn() == 0 || signature.In(0) != reflect.TypeFor[context.Context]() {
				continue
			}
			args := []reflect.Value{reflect.ValueOf(ctx)}
			for i := 1; i < signature.NumIn(); i++ {
				args = append(args, sampleArgument(signature.In(i)))
			}
			if signature.IsVariadic() {
				args = args[:len(args)-1]
			}
			results := function.Call(args)
			errs[method.Name], _ = results[len(results)-1].Interface().(error)
		}
	}
	return errs
}

func sampleArgument(of reflect.Type) reflect.Value {
	adopt := sdk.AdoptOptions{Node: "a", Disk: &messages.Disk{Id: "a"}}
	volume := sdk.PodVolume{Pod: &corev1.Pod{}}
	for _, sample := range []any{configMap("a"), "a", bytes.NewBufferString("data"), adopt, volume, sdk.MoveOptions{Node: "a"}} {
		if v := reflect.ValueOf(sample); v.CanConvert(of) {
			return v.Convert(of)
		}
	}
	if of.Kind() == reflect.Pointer {
		return reflect.New(of.Elem())
	}
	return reflect.Zero(of)
}

func TestEveryMethodReturnsTypedErrors(t *testing.T) {
	t.Parallel()
	check := func(ctx context.Context, c *sdk.Client, want error, except ...string) {
		t.Helper()
		for method, err := range callEveryMethod(ctx, c, except...) {
			if !errors.Is(err, want) || errors.Is(err, sdk.ErrOutcomeUnknown) {
				t.Errorf("%s: got %v, want %v", method, err, want)
			}
		}
	}
	overREST := []string{"Logs", "Exec"} // the mock serves only gRPC
	for code, want := range map[codes.Code]error{
		codes.InvalidArgument: sdk.ErrBadRequest, codes.Unauthenticated: sdk.ErrUnauthorized, codes.PermissionDenied: sdk.ErrForbidden,
		codes.NotFound: sdk.ErrNotFound, codes.AlreadyExists: sdk.ErrAlreadyExists, codes.Aborted: sdk.ErrConflict,
		codes.FailedPrecondition: sdk.ErrConflict, codes.OutOfRange: sdk.ErrGone, codes.ResourceExhausted: sdk.ErrTooManyRequests,
		codes.Unimplemented: errors.ErrUnsupported,
	} {
		check(t.Context(), dialMock(t, func(*grpc.Server, grpc.ServerStream) error { return status.Error(code, "rejected") }), want, overREST...)
	}
	c := dial(t, filepath.Join(t.TempDir(), "none"))
	check(t.Context(), c, sdk.ErrNoAgent)
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	check(expired, c, context.DeadlineExceeded)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	check(canceled, c, context.Canceled)
	c.Close()
	check(t.Context(), c, sdk.ErrClosed)
}

// CreateToken has no idempotency key, so the SDK cannot retry it. The error must tell a rejected call from one that may
// have taken effect.
func TestErrorsOfWritesWithoutAKey(t *testing.T) {
	t.Parallel()
	leaderless := dialMock(t, func(*grpc.Server, grpc.ServerStream) error { return status.Error(codes.Unavailable, "no leader") })
	if _, err := leaderless.CreateToken(t.Context(), "node", 0); !errors.Is(err, sdk.ErrUnavailable) || errors.Is(err, sdk.ErrOutcomeUnknown) {
		t.Errorf("without a leader: got %v, want ErrUnavailable", err)
	}
	crashing := dialMock(t, func(s *grpc.Server, stream grpc.ServerStream) error {
		go s.Stop()
		<-stream.Context().Done()
		return nil
	})
	if _, err := crashing.CreateToken(t.Context(), "node", 0); !errors.Is(err, sdk.ErrOutcomeUnknown) {
		t.Errorf("without a response: got %v, want ErrOutcomeUnknown", err)
	}
}

// The server accepts 3 MiB in a REST request, and gRPC 4 MiB in a message. With its metadata, each ConfigMap is just
// above one of these limits.
func TestErrorsOfBadArguments(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	ctx := t.Context()
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	createOfSize := func(n int) error {
		m := configMap("a")
		m.Data["a"] = strings.Repeat("x", n)
		return errorOf(maps.Create(ctx, m, metav1.CreateOptions{}))
	}
	for name, err := range map[string]error{
		"no name":              maps.Delete(ctx, "", metav1.DeleteOptions{}),
		"no namespace":         errorOf(maps.Namespace("").Get(ctx, "a", metav1.GetOptions{})),
		"not an object":        errorOf(maps.Apply(ctx, 1, metav1.ApplyOptions{})),
		"unknown kind":         errorOf(sdk.For[*metav1.PartialObjectMetadata](c).Get(ctx, "a", metav1.GetOptions{})),
		"above the REST limit": createOfSize(3 << 20),
		"above the gRPC limit": createOfSize(4 << 20),
	} {
		if !errors.Is(err, sdk.ErrInvalidArgument) {
			t.Errorf("%s: got %v, want ErrInvalidArgument", name, err)
		}
	}
	if _, err := c.LoadImage(ctx, iotest.ErrReader(io.ErrUnexpectedEOF)); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("truncated archive: got %v, want the reader's error", err)
	}
	if err := c.RestartActor(ctx, "missing"); !errors.Is(err, sdk.ErrNotFound) {
		t.Errorf("missing actor: got %v, want ErrNotFound", err)
	}
}
