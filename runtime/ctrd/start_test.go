package ctrd

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/runtime/container"
)

// slowTasks starts a container but reports a timeout.
type slowTasks struct {
	tasks.TasksClient
	now task.Status
}

func (s *slowTasks) Get(context.Context, *tasks.GetRequest, ...grpc.CallOption) (*tasks.GetResponse, error) {
	return &tasks.GetResponse{Process: &task.Process{ID: "c", Status: s.now}}, nil
}

func (s *slowTasks) Start(context.Context, *tasks.StartRequest, ...grpc.CallOption) (*tasks.StartResponse, error) {
	s.now = task.Status_RUNNING
	return nil, status.Error(codes.Unknown, shimTimeout)
}

func (s *slowTasks) Delete(context.Context, *tasks.DeleteTaskRequest, ...grpc.CallOption) (*tasks.DeleteResponse, error) {
	return nil, status.Error(codes.Unknown, "cannot delete a running process")
}

// Without the start marker, the container's exit would be ignored and it would run twice.
// The marker is a file that records that the container was started.
func TestStartTimeoutKeepsTheStartMarker(t *testing.T) {
	r := &Runtime{config: Config{DataDir: t.TempDir()}, tasks: &slowTasks{now: task.Status_CREATED}}
	// "p" is the sandbox and "c" the container. ErrInvalid would mean that the container cannot start at all.
	mark := r.stateDir("p", "c").started()
	if err := errors.Join(os.MkdirAll(filepath.Dir(mark), 0o755), touch(mark, 0o644)); err != nil {
		t.Fatal(err)
	}
	if err := r.run(t.Context(), "c", &cachedContainer{sandbox: "p"}); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, container.ErrInvalid) {
		t.Errorf("start: %v; want DeadlineExceeded and not ErrInvalid", err)
	}
	if _, err := os.Stat(mark); err != nil {
		t.Error(err)
	}
}
