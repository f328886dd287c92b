package ctrd

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/runtime/container"
)

func TestCallsTimeOutExceptForWaitsAndFileSystemWork(t *testing.T) {
	takeAnHour := func(ctx context.Context, _ string, _, _ any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
		return sleepUntil(ctx, time.Now().Add(time.Hour))
	}
	synctest.Test(t, func(t *testing.T) {
		for method, want := range map[string]error{
			"tasks.v1.Tasks/Delete":           container.ErrGone,
			"containers.v1.Containers/Create": container.ErrGone,
			"tasks.v1.Tasks/Wait":             nil,
			"diff.v1.Diff/Apply":              nil,
		} {
			err := limitCall(t.Context(), "/containerd.services."+method, nil, nil, nil, takeAnHour)
			if !errors.Is(translateError(err), want) {
				t.Errorf("%s: got %v, want %v", method, err, want)
			}
		}
	})
}

// restartingTasks is a containerd that is down until a given time.
type restartingTasks struct {
	tasks.TasksClient
	until time.Time
}

func (r restartingTasks) Wait(context.Context, *tasks.WaitRequest, ...grpc.CallOption) (*tasks.WaitResponse, error) {
	if time.Now().Before(r.until) {
		return nil, status.Error(codes.Unavailable, "connection refused")
	}
	return &tasks.WaitResponse{ExitStatus: 3}, nil
}

func TestAnExecOutlastsARestartOfContainerd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Runtime{tasks: restartingTasks{until: time.Now().Add(time.Minute)}}
		if code, err := r.waitExec(t.Context(), "c", "hook", 0); code != 3 || err != nil {
			t.Errorf("got %d and %v, want the exit code 3", code, err)
		}
	})
}
