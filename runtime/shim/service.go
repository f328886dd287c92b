package shim

import (
	"cmp"
	"context"
	"os"
	"sync"
	"time"

	"github.com/containerd/containerd/api/events"
	task "github.com/containerd/containerd/api/runtime/task/v2"
	states "github.com/containerd/containerd/api/types/task"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// service is containerd's Task service for the containers that share this shim (a group). Nothing slow is done
// under its lock: a container whose start hangs holds up no other.
type service struct {
	namespace string
	children  *children
	events    *publisher
	socket    string
	done      chan struct{} // closed when the shim takes no more containers

	mu        sync.Mutex
	processes map[processKey]*process

	discards sync.WaitGroup // of exec processes whose container was deleted
}

var _ task.TTRPCTaskService = (*service)(nil)

// processKey identifies a process. execID is empty for a container's main process.
type processKey struct{ id, execID string }

func newService(namespace string, c *children, e *publisher, socket string) *service {
	return &service{namespace: namespace, children: c, events: e, socket: socket, done: make(chan struct{}), processes: map[processKey]*process{}}
}

func (s *service) find(id, execID string) (*process, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.processes[processKey{id, execID}]; p != nil {
		return p, nil
	}
	return nil, status.Errorf(codes.NotFound, "container %s has no process %q", id, execID)
}

func (s *service) add(p *process) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch n := (processKey{p.runc.id, p.execID}); {
	case s.closed():
		return status.Error(codes.Aborted, "the shim is shutting down")
	case s.processes[n] != nil:
		return status.Errorf(codes.AlreadyExists, "container %s already has a process %q", n.id, n.execID)
	default:
		s.processes[n] = p
		return nil
	}
}

// forget removes a process. For a main process, it also discards the container's exec processes.
func (s *service) forget(id, execID string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, p := range s.processes {
		if key.id == id && (execID == "" || key.execID == execID) {
			delete(s.processes, key)
			if key.execID != execID {
				s.discards.Go(p.discard)
			}
		}
	}
}

// awaitDiscards waits until the exec processes of deleted containers are gone, for at most startGrace. A shim
// that exited earlier would orphan a "runc exec" that is still starting.
func (s *service) awaitDiscards() { waitAtMost(&s.discards, startGrace) }

func waitAtMost(group *sync.WaitGroup, timeout time.Duration) {
	done := make(chan struct{})
	go func() {
		group.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(timeout):
	}
}

// Create implements [task.TTRPCTaskService]. It mounts the root; all else is left to Start.
func (s *service) Create(_ context.Context, r *task.CreateTaskRequest) (*task.CreateTaskResponse, error) {
	b := bundle(r.Bundle)
	config, err := b.config()
	if err != nil {
		return nil, err
	}
	// The view is a mount namespace with only the paths that the container needs, in which runc starts faster.
	runner := runc{children: s.children, namespace: s.namespace, bundle: b, id: r.ID, view: config.viewSpec(b)}
	p := newProcess(runner, s.events, "", streams{r.Stdin, r.Stdout, r.Stderr, r.Terminal})
	p.hasOwnPIDNamespace = config.hasOwnPIDNamespace()
	p.lifecycle.Lock()
	defer p.lifecycle.Unlock()
	if err := s.add(p); err != nil {
		return nil, err
	}
	if err := b.mountRoot(r.Rootfs); err != nil {
		s.forget(r.ID, "")
		p.setExit(exit{codeUnknown, time.Now()}) // unblocks concurrent waiters
		return nil, err
	}
	s.events.send("/tasks/create", &events.TaskCreate{ContainerID: r.ID, Bundle: r.Bundle, Rootfs: r.Rootfs})
	return &task.CreateTaskResponse{}, nil
}

// Exec implements [task.TTRPCTaskService].
func (s *service) Exec(_ context.Context, r *task.ExecProcessRequest) (*emptypb.Empty, error) {
	mainProcess, err := s.running(r.ID)
	if err != nil {
		return nil, err
	}
	if r.ExecID == "" || len(r.Spec.GetValue()) == 0 {
		return nil, status.Error(codes.InvalidArgument, "a process needs an ID and a specification")
	}
	p := newProcess(mainProcess.runc, s.events, r.ExecID, streams{r.Stdin, r.Stdout, r.Stderr, r.Terminal})
	p.spec = r.Spec.Value
	return &emptypb.Empty{}, s.add(p)
}

// running returns a container's main process, which must be running.
func (s *service) running(id string) (*process, error) {
	p, err := s.find(id, "")
	if err == nil && p.status() != states.Status_RUNNING {
		return nil, status.Errorf(codes.NotFound, "container %s is not running", id)
	}
	return p, err
}

// Start implements [task.TTRPCTaskService].
func (s *service) Start(_ context.Context, r *task.StartRequest) (*task.StartResponse, error) {
	p, err := s.find(r.ID, r.ExecID)
	if err == nil {
		err = p.start()
	}
	if err != nil {
		return nil, err
	}
	return &task.StartResponse{Pid: p.pid()}, nil
}

// State implements [task.TTRPCTaskService].
func (s *service) State(_ context.Context, r *task.StateRequest) (*task.StateResponse, error) {
	p, err := s.find(r.ID, r.ExecID)
	if err != nil {
		return nil, err
	}
	state := &task.StateResponse{
		ID: cmp.Or(r.ExecID, r.ID), ExecID: r.ExecID, Bundle: string(p.runc.bundle), Status: p.status(), Pid: p.pid(),
		Stdin: p.streams.in, Stdout: p.streams.out, Stderr: p.streams.err, Terminal: p.streams.terminal,
	}
	if state.Status == states.Status_STOPPED {
		state.ExitStatus, state.ExitedAt = p.exit.code, timestamppb.New(p.exit.at)
	}
	return state, nil
}

// Wait implements [task.TTRPCTaskService].
func (s *service) Wait(ctx context.Context, r *task.WaitRequest) (*task.WaitResponse, error) {
	p, err := s.find(r.ID, r.ExecID)
	if err != nil {
		return nil, err
	}
	select {
	case <-p.ended:
		return &task.WaitResponse{ExitStatus: p.exit.code, ExitedAt: timestamppb.New(p.exit.at)}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Kill implements [task.TTRPCTaskService].
func (s *service) Kill(_ context.Context, r *task.KillRequest) (*emptypb.Empty, error) {
	p, err := s.find(r.ID, r.ExecID)
	if err != nil {
		return nil, err
	}
	return &emptypb.Empty{}, p.kill(unix.Signal(r.Signal), r.All)
}

// Delete implements [task.TTRPCTaskService].
func (s *service) Delete(_ context.Context, r *task.DeleteRequest) (*task.DeleteResponse, error) {
	p, err := s.find(r.ID, r.ExecID)
	if err == nil {
		err = p.release()
	}
	if err == nil && r.ExecID == "" {
		exited := p.pid() != 0 // it was started, and release fails while it runs
		err = p.runc.bundle.remove(p.runc, exited)
	}
	if err != nil {
		return nil, err
	}
	s.forget(r.ID, r.ExecID)
	p.setExit(exit{signalExitCode(unix.SIGKILL), time.Now()}) // if it was never started
	response := &task.DeleteResponse{Pid: p.pid(), ExitStatus: p.exit.code, ExitedAt: timestamppb.New(p.exit.at)}
	if r.ExecID == "" {
		s.events.send("/tasks/delete", &events.TaskDelete{ContainerID: r.ID, Pid: response.Pid, ExitStatus: response.ExitStatus, ExitedAt: response.ExitedAt})
	}
	return response, nil
}

// ResizePty implements [task.TTRPCTaskService].
func (s *service) ResizePty(_ context.Context, r *task.ResizePtyRequest) (*emptypb.Empty, error) {
	p, err := s.find(r.ID, r.ExecID)
	if err == nil && p.status() == states.Status_RUNNING {
		err = p.running.Load().resize(r.Width, r.Height)
	}
	return &emptypb.Empty{}, err
}

// CloseIO implements [task.TTRPCTaskService].
func (s *service) CloseIO(_ context.Context, r *task.CloseIORequest) (*emptypb.Empty, error) {
	p, err := s.find(r.ID, r.ExecID)
	if err == nil && r.Stdin && p.status() == states.Status_RUNNING {
		p.running.Load().endInput()
	}
	return &emptypb.Empty{}, err
}

// Update implements [task.TTRPCTaskService].
func (s *service) Update(ctx context.Context, r *task.UpdateTaskRequest) (*emptypb.Empty, error) {
	p, err := s.running(r.ID)
	if err != nil {
		return nil, err
	}
	return &emptypb.Empty{}, p.runc.update(ctx, r.Resources.GetValue())
}

// Pids implements [task.TTRPCTaskService]. It returns only the main process, in any state. A restarting
// containerd waits for this response, and deletes a task that has no process.
func (s *service) Pids(_ context.Context, r *task.PidsRequest) (*task.PidsResponse, error) {
	p, err := s.find(r.ID, "")
	if err != nil {
		return nil, err
	}
	return &task.PidsResponse{Processes: []*states.ProcessInfo{{Pid: p.pid()}}}, nil
}

// Connect implements [task.TTRPCTaskService].
func (s *service) Connect(_ context.Context, r *task.ConnectRequest) (*task.ConnectResponse, error) {
	response := &task.ConnectResponse{ShimPid: uint32(os.Getpid())}
	if p, err := s.find(r.ID, ""); err == nil {
		response.TaskPid = p.pid()
	}
	return response, nil
}

// Shutdown implements [task.TTRPCTaskService]. containerd asks for it after each container.
func (s *service) Shutdown(context.Context, *task.ShutdownRequest) (*emptypb.Empty, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.processes) == 0 {
		s.closeLocked()
	}
	return &emptypb.Empty{}, nil
}

// close removes the socket immediately, so that the group's next container gets a new shim.
func (s *service) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closeLocked()
}

func (s *service) closeLocked() {
	if !s.closed() {
		_ = os.Remove(s.socket) // otherwise the next shim removes it
		close(s.done)
	}
}

func (s *service) closed() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

var errUnsupported = status.Error(codes.Unimplemented, `Troupe's shim does not support this operation; to use containerd's shim, start the agent with "--runtimes runc=io.containerd.runc.v2"`)

// Pause implements [task.TTRPCTaskService].
func (*service) Pause(context.Context, *task.PauseRequest) (*emptypb.Empty, error) {
	return nil, errUnsupported
}

// Resume implements [task.TTRPCTaskService].
func (*service) Resume(context.Context, *task.ResumeRequest) (*emptypb.Empty, error) {
	return nil, errUnsupported
}

// Checkpoint implements [task.TTRPCTaskService].
func (*service) Checkpoint(context.Context, *task.CheckpointTaskRequest) (*emptypb.Empty, error) {
	return nil, errUnsupported
}

// Stats implements [task.TTRPCTaskService].
func (*service) Stats(context.Context, *task.StatsRequest) (*task.StatsResponse, error) {
	return nil, errUnsupported
}
