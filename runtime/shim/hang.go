package shim

import (
	"bytes"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/runtime/internal/runcstate"
)

// The shim itself kills a runc that hangs, so that this also works through restarts of containerd and the agent.
const (
	runcTimeout     = time.Minute
	busyRuncTimeout = 10 * time.Minute // while runc computes, or waits for a CPU or the disk
	minRuncIdle     = 20 * time.Second // how long runc must have been idle at runcTimeout or later
	runcCheckStep   = 5 * time.Second
)

var (
	errRuncHung   = status.Error(codes.DeadlineExceeded, "runc did not finish and was killed")
	errMayHaveRun = errors.New("runc hung, and may have executed the command")
)

// awaitUnlessHung waits for runc's exit. It counts time in steps, so that a suspend adds at most one.
func awaitUnlessHung(ended <-chan exit, isBusy func() bool) (_ exit, hung bool) {
	var idle time.Duration
	for waited := time.Duration(0); waited < busyRuncTimeout && idle < minRuncIdle; waited += runcCheckStep {
		select {
		case e := <-ended:
			return e, false
		case <-time.After(runcCheckStep):
		}
		idle += runcCheckStep
		if waited < runcTimeout-minRuncIdle || isBusy() { // isBusy reads all of /proc
			idle = 0
		}
	}
	return exit{}, true
}

// isBusy reports whether the process or one of its children is runnable or in uninterruptible sleep.
func (c *child) isBusy() bool {
	return hasBusyThread(c.pid) || slices.ContainsFunc(childrenOf(c.pid), hasBusyThread)
}

func hasBusyThread(pid int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid)) // the pattern is valid
	return slices.ContainsFunc(threads, func(file string) bool {
		text, _ := os.ReadFile(file) // the thread may have exited
		return bytes.Contains(text, []byte("\nState:\tR")) || bytes.Contains(text, []byte("\nState:\tD"))
	})
}

// await waits for the exit of a runc process. If that hangs, await kills it with its children, except for the
// container's main process, which may be working.
func (r runc) await(program *child) (exit, error) {
	end, hung := awaitUnlessHung(program.ended, program.isBusy)
	if !hung {
		return end, nil
	}
	r.children.killWithChildren(program, r.mainProcess().PID)
	if end = <-program.ended; end.code == 0 { // it has finished just in time
		return end, nil
	}
	return end, errRuncHung
}

// settleHungStart returns the PID of the container's main process if a runc that hung has executed the command.
// Otherwise it deletes the container. Only after errRuncHung is it safe to start the container again.
func (r runc) settleHungStart() (pid int, err error) {
	p := r.mainProcess()
	if p.Phase == runcstate.Unstarted && p.PID != 0 {
		// The process could execute the command at any moment. The signals fail only if it has exited.
		stopped := p.PID
		_ = unix.Kill(stopped, unix.SIGSTOP)
		if p = r.mainProcess(); p.Phase == runcstate.Running {
			_ = unix.Kill(stopped, unix.SIGCONT)
		}
	}
	switch p.Phase {
	case runcstate.Unstarted:
		err = errRuncHung
	case runcstate.Unknown:
		err = errMayHaveRun
	default:
		return p.PID, nil
	}
	if err := r.delete(false); err != nil {
		log.Printf("container %s: clean up after a start that hung: %v", r.id, err)
	}
	return 0, err
}

func (r runc) mainProcess() runcstate.Process { return runcstate.Read(r.namespace, r.id) }
