package shim

import (
	"context"
	"log"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/runtime/shim/runcstate"
)

// runcTimeout is when a runc that has not finished is killed. The shim enforces it, so that it also holds through
// restarts of containerd and the agent.
const runcTimeout = time.Minute

var errRuncTimedOut = status.Errorf(codes.DeadlineExceeded, "runc did not finish within %s", runcTimeout)

// startWithTimeout has runc start the process. After errRuncTimedOut, a container can be started again only if its
// command has certainly not run. Any other process counts as killed.
func (p *process) startWithTimeout(files *stdio) (*child, error) {
	ctx, cancel := context.WithCancel(p.startCtx)
	defer cancel()
	isContainer := p.execID == ""
	stoppedInTime := make(chan bool, 1)
	timer := time.AfterFunc(runcTimeout, func() {
		stoppedInTime <- isContainer && p.runc.stopUnstarted()
		cancel()
	})
	started, err := p.runc.start(ctx, p.spec, files)
	if timer.Stop() {
		return started, err
	}
	neverRan := <-stoppedInTime
	if started != nil { // runc has finished just now
		_ = p.runc.children.signal(started, unix.SIGKILL) // unless it has ended
	}
	if isContainer {
		neverRan = neverRan || p.runc.mainProcess().Phase == runcstate.Unstarted
		if err := p.runc.delete(false); err != nil {
			log.Printf("container %s: clean up after a start that timed out: %v", p.runc.id, err)
		}
	}
	if !neverRan {
		p.reportExit(exit{signalExitCode(unix.SIGKILL), time.Now()})
	}
	return nil, errRuncTimedOut
}

// stopUnstarted stops the container's process, and reports whether that happened before it executed the command.
// Once the process is killed with runc, that can no longer be determined.
func (r runc) stopUnstarted() bool {
	pid := r.mainProcess().PID
	if pid == 0 || unix.Kill(pid, unix.SIGSTOP) != nil {
		return false
	}
	return r.mainProcess().Phase == runcstate.Unstarted
}

func (r runc) mainProcess() runcstate.Process { return runcstate.Read(r.namespace, r.id) }
