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
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/troupe-sh/troupe/runtime/container"
)

// stallingTasks simulates a shim that stalls once. Each process exits with 0 after runTime.
type stallingTasks struct {
	tasks.TasksClient
	stallAt   string // the method at whose first call the stall begins
	stallFor  time.Duration
	runTime   time.Duration
	reapsLate bool // Kill succeeds for a process that has exited

	resumesAt time.Time
	processes map[string]*simulatedProcess
}

type simulatedProcess struct {
	exitsAt time.Time
	code    uint32
}

func sleepUntil(ctx context.Context, at time.Time) error {
	select {
	case <-time.After(time.Until(at)):
	case <-ctx.Done():
	}
	return status.FromContextError(ctx.Err()).Err()
}

// enter blocks a call during the stall.
func (s *stallingTasks) enter(ctx context.Context, method string) error {
	if method == s.stallAt && s.resumesAt.IsZero() {
		s.resumesAt = time.Now().Add(s.stallFor)
	}
	return sleepUntil(ctx, s.resumesAt)
}

// Exec creates the process even if the call times out, because the request stays in the shim's socket.
func (s *stallingTasks) Exec(ctx context.Context, r *tasks.ExecProcessRequest, _ ...grpc.CallOption) (*emptypb.Empty, error) {
	s.processes[r.ExecID] = &simulatedProcess{}
	return nil, s.enter(ctx, "Exec")
}

func (s *stallingTasks) Start(ctx context.Context, r *tasks.StartRequest, _ ...grpc.CallOption) (*tasks.StartResponse, error) {
	err := s.enter(ctx, "Start")
	s.processes[r.ExecID].exitsAt = time.Now().Add(s.runTime)
	return nil, err
}

func (s *stallingTasks) Wait(ctx context.Context, r *tasks.WaitRequest, _ ...grpc.CallOption) (*tasks.WaitResponse, error) {
	if err := s.enter(ctx, "Wait"); err != nil {
		return nil, err
	}
	p := s.processes[r.ExecID]
	return &tasks.WaitResponse{ExitStatus: p.code}, sleepUntil(ctx, p.exitsAt)
}

func (s *stallingTasks) Kill(ctx context.Context, r *tasks.KillRequest, _ ...grpc.CallOption) (*emptypb.Empty, error) {
	if err := s.enter(ctx, "Kill"); err != nil {
		return nil, err
	}
	if s.processes[r.ExecID].exitsAt.After(time.Now()) {
		s.processes[r.ExecID] = &simulatedProcess{code: exitKilled}
	} else if !s.reapsLate {
		return nil, status.Error(codes.NotFound, "process already finished")
	}
	return nil, nil
}

func (s *stallingTasks) DeleteProcess(ctx context.Context, r *tasks.DeleteProcessRequest, _ ...grpc.CallOption) (*tasks.DeleteResponse, error) {
	if err := s.enter(ctx, "Delete"); err != nil {
		return nil, err
	}
	delete(s.processes, r.ExecID)
	return nil, nil
}

// The command has a timeout of 2 s, and is repeated like a probe until the stall is over.
func TestAnExecTimesOutOnlyIfItsProcessIsSlow(t *testing.T) {
	const short, long = 5 * time.Second, 303 * time.Second
	for name, c := range map[string]struct {
		shim stallingTasks
		want error // of the first attempt
	}{
		"a command that hangs":        {stallingTasks{runTime: time.Hour}, errExecTimedOut},
		"a slow start":                {stallingTasks{stallAt: "Start", stallFor: short, runTime: time.Second}, nil},
		"a hang after a slow start":   {stallingTasks{stallAt: "Start", stallFor: short, runTime: time.Hour}, errExecTimedOut},
		"a stall before the creation": {stallingTasks{stallAt: "Exec", stallFor: long}, container.ErrGone},
		"a stall before the start":    {stallingTasks{stallAt: "Start", stallFor: long}, container.ErrGone},
		"a stall during the run":      {stallingTasks{stallAt: "Wait", stallFor: long}, container.ErrGone},
		"a short stall":               {stallingTasks{stallAt: "Wait", stallFor: short}, container.ErrGone},
		"an exit that is reaped late": {stallingTasks{stallAt: "Wait", stallFor: short, reapsLate: true}, container.ErrGone},
		"a stall before the kill":     {stallingTasks{stallAt: "Kill", stallFor: long, runTime: time.Hour}, container.ErrGone},
		"a stall after the exit":      {stallingTasks{stallAt: "Delete", stallFor: long}, container.ErrGone},
	} {
		t.Run(name, func(t *testing.T) {
			shim := &c.shim
			shim.processes = map[string]*simulatedProcess{}
			r := &Runtime{config: Config{Namespace: "t", RunDir: t.TempDir()}, containers: anyContainer{}, tasks: shim}
			r.cache.all = map[string]*cachedContainer{"c": {}}
			synctest.Test(t, func(t *testing.T) {
				probe := func() error {
					ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second)
					defer cancel()
					_, err := r.Exec(ctx, "c", container.ExecSpec{Command: []string{"check"}, Timeout: 2 * time.Second})
					return err
				}
				if err := probe(); !errors.Is(err, c.want) {
					t.Errorf("got %v, want %v", err, c.want)
				}
				shim.runTime = 0
				for time.Now().Before(shim.resumesAt) {
					if err := probe(); err != nil && !errors.Is(err, container.ErrGone) {
						t.Fatalf("during the stall: got %v, want ErrGone", err)
					}
					if len(shim.processes) > 1 {
						t.Fatalf("during the stall: %d processes, want at most 1", len(shim.processes))
					}
				}
				if err := probe(); err != nil || len(shim.processes) > 0 {
					t.Errorf("after the stall: got %v and %d processes, want neither", err, len(shim.processes))
				}
			})
		})
	}
}
