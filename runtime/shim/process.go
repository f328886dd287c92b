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

	turn    sync.Mutex // of what must not overtake its start; who only looks does not wait
	running atomic.Pointer[running]
	ended   chan struct{}
	exit    exit // once it has ended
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
// is as it was before.
func (p *process) start(ctx context.Context) error {
	p.turn.Lock()
	defer p.turn.Unlock()
	if p.running.Load() != nil {
		return nil
	}
	if p.status() == states.Status_STOPPED {
		return status.Error(codes.FailedPrecondition, "it was ended before its start")
	}
	files, err := p.streams.open(ctx)
	if err != nil {
		return err
	}
	started, err := p.runc.start(p.spec, files)
	if err != nil {
		files.close()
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
			log.Printf("container %s: end its other processes: %v", p.runc.id, err)
		}
	}
	p.end(e)
}

// end is called once. Of a process that was executed only who waits for it hears: probes
// make many.
func (p *process) end(e exit) {
	p.exit = e
	if p.execID == "" {
		p.events.send("/tasks/exit", &events.TaskExit{
			ContainerID: p.runc.id, ID: p.runc.id, Pid: p.pid(), ExitStatus: e.code, ExitedAt: timestamppb.New(e.at),
		})
	}
	close(p.ended)
}

// kill signals the process, or all of its container. One that was not started ends by any signal.
func (p *process) kill(s unix.Signal, all bool) error {
	p.turn.Lock()
	defer p.turn.Unlock()
	switch p.status() {
	case states.Status_STOPPED:
		return errFinished
	case states.Status_CREATED:
		p.end(exit{bySignal(s), time.Now()})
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

// delete lets go of a process that does not run, once its output has been passed on.
func (p *process) delete() error {
	p.turn.Lock()
	defer p.turn.Unlock()
	switch p.status() {
	case states.Status_RUNNING:
		return status.Error(codes.FailedPrecondition, "cannot delete a running process")
	case states.Status_CREATED: // no end that anybody has to hear of
		p.exit = exit{bySignal(unix.SIGKILL), time.Now()}
		close(p.ended)
	}
	if r := p.running.Load(); r != nil {
		r.drain()
		r.close()
	}
	return nil
}

// settled is the status once a start that is under way is over.
func (p *process) settled() states.Status {
	p.turn.Lock()
	defer p.turn.Unlock()
	return p.status()
}
