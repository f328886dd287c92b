package shim

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/api/events"
	states "github.com/containerd/containerd/api/types/task"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// process is a container's main process or an exec process.
type process struct {
	runc               runc
	events             *publisher
	execID             string // empty for the main process
	spec               []byte // OCI process spec of an exec process
	streams            streams
	hasOwnPIDNamespace bool // the container's other processes end with this one

	lifecycle   sync.Mutex      // orders kill and delete after start; status reads do not take it
	startCtx    context.Context //nolint:containedctx // a start outlives its request, because interrupting it leaves the outcome unknown
	cancelStart context.CancelFunc
	abandoned   bool // it is being deleted, and will not be started
	running     atomic.Pointer[running]
	exitOnce    sync.Once
	ended       chan struct{}
	exit        exit // valid once ended is closed
}

// startGrace is how long a signal or deletion waits for a start, which may hang.
const startGrace = 5 * time.Second

func newProcess(r runc, e *publisher, execID string, s streams) *process {
	p := &process{runc: r, events: e, execID: execID, streams: s, ended: make(chan struct{})}
	p.startCtx, p.cancelStart = context.WithCancel(context.Background())
	return p
}

// lockOrCancelStart locks p.lifecycle. It cancels a start that still holds the lock after the given time.
func (p *process) lockOrCancelStart(after time.Duration) {
	timer := time.AfterFunc(after, p.cancelStart)
	defer timer.Stop()
	p.lifecycle.Lock()
}

// running is the state of a started process.
type running struct {
	*child
	*stdio
}

var errFinished = status.Error(codes.NotFound, "process already finished")

func (p *process) pid() uint32 {
	if r := p.running.Load(); r != nil {
		return uint32(r.pid)
	}
	return 0
}

func (p *process) status() states.Status {
	select {
	case <-p.ended:
		return states.Status_STOPPED
	default:
	}
	if p.running.Load() != nil {
		return states.Status_RUNNING
	}
	return states.Status_CREATED
}

// start starts the process. It is idempotent, for callers that missed the response. A failure leaves the
// process unchanged, unless the start was interrupted with an unknown outcome.
func (p *process) start() error {
	p.lifecycle.Lock()
	defer p.lifecycle.Unlock()
	if p.running.Load() != nil {
		return nil
	}
	if p.abandoned || p.status() == states.Status_STOPPED {
		return status.Error(codes.FailedPrecondition, "the process was killed before it started")
	}
	files, err := p.streams.open(p.startCtx)
	if err != nil {
		return err
	}
	started, err := p.runc.start(p.startCtx, p.spec, files)
	if err != nil {
		files.close()
		if errors.Is(err, errRuncHung) {
			return err
		}
		if p.startCtx.Err() != nil || errors.Is(err, errMayHaveRun) { // it may have begun to run
			p.reportExit(exit{signalExitCode(unix.SIGKILL), time.Now()})
			return status.Error(codes.FailedPrecondition, "the process was killed while starting")
		}
		if p.execID != "" {
			return fmt.Errorf("OCI runtime exec failed: %w", err)
		}
		return fmt.Errorf("OCI runtime create failed: %w", err)
	}
	files.copy(p.ended)
	p.running.Store(&running{started, files})
	if p.execID == "" {
		p.events.send("/tasks/start", &events.TaskStart{ContainerID: p.runc.id, Pid: p.pid()})
	}
	go p.await(started)
	return nil
}

func (p *process) await(started *child) {
	e := <-started.ended
	if p.execID == "" && !p.hasOwnPIDNamespace {
		if err := p.runc.killAll(unix.SIGKILL); err != nil {
			log.Printf("container %s: kill the remaining processes: %v", p.runc.id, err)
		}
	}
	p.reportExit(e)
}

// setExit records the exit status. Only the first call has an effect.
func (p *process) setExit(e exit) {
	p.exitOnce.Do(func() {
		p.exit = e
		close(p.ended)
	})
}

// reportExit is setExit plus an event for a main process. Exec processes get no event, because their callers
// wait for them.
func (p *process) reportExit(e exit) {
	if p.execID == "" {
		p.events.send("/tasks/exit", &events.TaskExit{
			ContainerID: p.runc.id, ID: p.runc.id, Pid: p.pid(), ExitStatus: e.code, ExitedAt: timestamppb.New(e.at),
		})
	}
	p.setExit(e)
}

// probeSuffix ends the exec ID of a probe, whose children are killed with it, or they would pile up. Those of other
// commands may be meant to stay, as with nohup. containerd does not pass on a kill's "all" for an exec process.
const probeSuffix = "-probe"

// kill signals the process, or all processes of its container. Any signal terminates a process that was not
// started.
func (p *process) kill(s unix.Signal, all bool) error {
	if s == unix.SIGKILL {
		p.lockOrCancelStart(0)
	} else {
		p.lockOrCancelStart(startGrace)
	}
	defer p.lifecycle.Unlock()
	switch p.status() {
	case states.Status_STOPPED:
		return errFinished
	case states.Status_CREATED:
		p.reportExit(exit{signalExitCode(s), time.Now()})
		return nil
	}
	kernelKillsAll := s == unix.SIGKILL && p.hasOwnPIDNamespace
	if all && p.execID == "" && !kernelKillsAll {
		err := p.runc.killAll(s)
		if err == nil {
			return nil
		}
		probeErr := p.runc.children.signal(p.running.Load().child, 0) // signal 0 only checks that the process exists
		if errors.Is(probeErr, unix.ESRCH) {
			return errFinished
		}
		return err
	}
	var err error
	if strings.HasSuffix(p.execID, probeSuffix) && s == unix.SIGKILL { // runc starts an exec process in a session of its own
		err = p.runc.children.killGroup(p.running.Load().child)
	} else {
		err = p.runc.children.signal(p.running.Load().child, s)
	}
	if errors.Is(err, unix.ESRCH) {
		return errFinished
	}
	return err
}

// release drains and closes the I/O of a process that is not running. It does not mark an unstarted process as
// exited, because a concurrent State call would conclude that it had run.
func (p *process) release() error {
	p.lockOrCancelStart(startGrace)
	defer p.lifecycle.Unlock()
	if p.status() == states.Status_RUNNING {
		return status.Error(codes.FailedPrecondition, "cannot delete a running process")
	}
	p.abandoned = true
	if r := p.running.Load(); r != nil {
		r.finish()
	}
	return nil
}

// discard kills and releases an exec process of a deleted container.
func (p *process) discard() {
	_ = p.kill(unix.SIGKILL, false) // usually it has already exited
	<-p.ended
	_ = p.release() // cannot fail after the exit
}
