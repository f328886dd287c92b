package ctrd

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/troupe-sh/troupe/runtime/container"
)

// anyContainer is a store that returns a container for every ID.
type anyContainer struct{ containers.Store }

func (anyContainer) Get(context.Context, string) (containers.Container, error) {
	return containers.Container{Spec: &anypb.Any{Value: []byte(`{"process": {}}`)}}, nil
}

// hungTasks simulates a shim that hangs in Kill and DeleteProcess, and with early also in Start.
type hungTasks struct {
	tasks.TasksClient
	early bool
}

func (hungTasks) Exec(context.Context, *tasks.ExecProcessRequest, ...grpc.CallOption) (*emptypb.Empty, error) {
	return nil, nil
}

func (h hungTasks) Start(ctx context.Context, _ *tasks.StartRequest, _ ...grpc.CallOption) (*tasks.StartResponse, error) {
	if h.early {
		<-ctx.Done()
		return nil, errgrpc.ToGRPC(ctx.Err())
	}
	return nil, nil
}

func (hungTasks) Wait(context.Context, *tasks.WaitRequest, ...grpc.CallOption) (*tasks.WaitResponse, error) {
	return &tasks.WaitResponse{ExitStatus: 3}, nil
}

func (hungTasks) Kill(ctx context.Context, _ *tasks.KillRequest, _ ...grpc.CallOption) (*emptypb.Empty, error) {
	<-ctx.Done()
	return nil, errgrpc.ToGRPC(ctx.Err())
}

func (hungTasks) DeleteProcess(ctx context.Context, _ *tasks.DeleteProcessRequest, _ ...grpc.CallOption) (*tasks.DeleteResponse, error) {
	<-ctx.Done()
	return nil, errgrpc.ToGRPC(ctx.Err())
}

// maxDuration is the time until the first hung call fails, plus one cleanupTimeout for killing and deleting the
// process. DeleteProcess fails at the caller's deadline, or else after maxShimDrain + cleanupTimeout (10 s each). Start
// fails cleanupTimeout after the deadline, because interrupting runc would leak a process.
func TestExecTimesOutIfTheShimHangs(t *testing.T) {
	for name, c := range map[string]struct {
		early                bool
		timeout, maxDuration time.Duration // a timeout of 0 means no deadline
		wantErr              string
	}{
		"no deadline":  {false, 0, maxShimDrain + 2*cleanupTimeout, "exec in container c: the process exited with code 3 but could not be deleted: context deadline exceeded"},
		"a probe":      {false, time.Second, time.Second + cleanupTimeout, "exec in container c: context deadline exceeded"},
		"a hung start": {true, time.Second, time.Second + 2*cleanupTimeout, "exec in container c: context deadline exceeded"},
	} {
		t.Run(name, func(t *testing.T) {
			r := &Runtime{config: Config{Namespace: "t", RunDir: t.TempDir()}, containers: anyContainer{}, tasks: hungTasks{early: c.early}}
			synctest.Test(t, func(t *testing.T) {
				ctx, since := t.Context(), time.Now()
				if c.timeout > 0 {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, c.timeout)
					defer cancel()
				}
				_, err := r.Exec(ctx, "c", container.ExecSpec{Command: []string{"true"}})
				if !errors.Is(err, context.DeadlineExceeded) || !strings.HasPrefix(err.Error(), c.wantErr) {
					t.Errorf("got the error %v, want %q", err, c.wantErr)
				}
				if took := time.Since(since); took > c.maxDuration {
					t.Errorf("Exec took %v of virtual time, want at most %v", took, c.maxDuration)
				}
			})
		})
	}
}

// A shim's timeout arrives as text with the code Unknown.
func TestTimeoutsOfTheShim(t *testing.T) {
	if err := fromGRPC(status.Error(codes.Unknown, "context deadline exceeded: unknown")); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want DeadlineExceeded", err)
	}
	const long = "OCI runtime create failed: context deadline exceeded: unknown"
	if err := fromGRPC(status.Error(codes.Unknown, long)); !strings.Contains(err.Error(), long) {
		t.Errorf("got %v, want the whole message", err)
	}
}
