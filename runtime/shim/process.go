package shim

import (
	"context"
	"errors"
	"fmt"
	"log"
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

// process is the first of a container, or one that is executed in it.
type process struct {
	runc    runc
	events  *publisher
	execID  string // empty: the first
	spec    []byte // of one that is executed
	streams streams
	ownPIDs bool // the container's other processes end with this one

	turn      sync.Mutex      // of what must not overtake its start; who only looks does not wait
	starting  context.Context //nolint:containedctx // a start outlives who asks for it: cut short, it may have run or not
	giveUp    context.CancelFunc
	abandoned bool // it is being deleted, and will not be started
	running   atomic.Pointer[running]
	ending    sync.Once
	ended     chan struct{}
	exit      exit // once it has ended
}

// startFor so long who wants a process gone waits for its start, which may hang.
const startFor = 5 * time.Second

func newProcess(r runc, e *publisher, execID string, s streams) *process {
	p := &process{runc: r, events: e, execID: execID, streams: s, ended: make(chan struct{})}
	p.starting, p.giveUp = context.WithCancel(context.Background())
	return p
}

// overtake takes the turn; a start that keeps it for longer is given up.
func (p *process) overtake(after time.Duration) {
	defer time.AfterFunc(after, p.giveUp).Stop()
	p.turn.Lock()
}

// running is what a process has from its start on.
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

// start may be asked for again by who has not heard the answer. After a failure the process
// is as it was before, unless it was given up.
func (p *process) start() error {
	p.turn.Lock()
	defer p.turn.Unlock()
	if p.running.Load() != nil {
		return nil
	}
	if p.abandoned || p.status() == states.Status_STOPPED {
		return status.Error(codes.FailedPrecondition, "the process was killed before it started")
	}
	files, err := p.streams.open(p.starting)
	if err != nil {
		return err
	}
	started, err := p.runc.start(p.starting, p.spec, files)
	if err != nil {
		files.close()
		if p.starting.Err() != nil { // it may have begun to run
			p.tell(exit{bySignal(unix.SIGKILL), time.Now()})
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
	if p.execID == "" && !p.ownPIDs {
		if err := p.runc.killAll(unix.SIGKILL); err != nil {
			log.Printf("container %s: kill the remaining processes: %v", p.runc.id, err)
		}
	}
	p.tell(e)
}

// end counts once.
func (p *process) end(e exit) {
	p.ending.Do(func() {
		p.exit = e
		close(p.ended)
	})
}

// tell is end with an event. Of a process that was executed only who waits for it hears: probes make many.
func (p *process) tell(e exit) {
	if p.execID == "" {
		p.events.send("/tasks/exit", &events.TaskExit{
			ContainerID: p.runc.id, ID: p.runc.id, Pid: p.pid(), ExitStatus: e.code, ExitedAt: timestamppb.New(e.at),
		})
	}
	p.end(e)
}

// kill signals the process, or all of its container. One that was not started ends by any signal.
func (p *process) kill(s unix.Signal, all bool) error {
	if s == unix.SIGKILL {
		p.overtake(0)
	} else {
		p.overtake(startFor)
	}
	defer p.turn.Unlock()
	switch p.status() {
	case states.Status_STOPPED:
		return errFinished
	case states.Status_CREATED:
		p.tell(exit{bySignal(s), time.Now()})
		return nil
	}
	if all && p.execID == "" && (s != unix.SIGKILL || !p.ownPIDs) {
		err := p.runc.killAll(s)
		if err == nil || !errors.Is(p.runc.children.signal(p.running.Load().child, 0), unix.ESRCH) {
			return err
		}
		return errFinished
	}
	err := p.runc.children.signal(p.running.Load().child, s)
	if errors.Is(err, unix.ESRCH) {
		return errFinished
	}
	return err
}

// release lets go of a process that does not run, once its output has been passed on. One that was
// not started has not ended by that: whoever looks meanwhile would take it to have run.
func (p *process) release() error {
	p.overtake(startFor)
	defer p.turn.Unlock()
	if p.status() == states.Status_RUNNING {
		return status.Error(codes.FailedPrecondition, "cannot delete a running process")
	}
	p.abandoned = true
	if r := p.running.Load(); r != nil {
		r.finish()
	}
	return nil
}

// discard ends a process that nobody will ask for again.
func (p *process) discard() {
	_ = p.kill(unix.SIGKILL, false) // mostly it has ended
	<-p.ended
	_ = p.release() // it does not run
}
