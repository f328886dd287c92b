package ctrd

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"github.com/containerd/containerd/api/services/tasks/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

// errNoResponse means that containerd, the shim or runc did not respond in time.
var errNoResponse = fmt.Errorf("%w: %w", container.ErrGone, context.DeadlineExceeded)

// exitKilled is the exit code after SIGKILL.
const exitKilled = 128 + uint32(syscall.SIGKILL)

// execFate is the result of killing an exec process.
type execFate int

const (
	execKilled     execFate = iota // it had not exited before the signal
	execNotRunning                 // it had exited, or was never created
	execAbandoned                  // the runtime did not respond, so it may still be running
)

// discardExec kills and deletes an exec process. If the runtime does not respond, it records the process for
// discardAbandonedExecs. After any other failure, the process is removed with its container.
func (r *Runtime) discardExec(ctx context.Context, id, execID string) execFate {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	fate := r.killExec(ctx, id, execID)
	if fate != execAbandoned {
		_ = r.deleteExec(ctx, id, execID)
	} else if cached := r.cache.get(id); cached != nil {
		cached.abandonedExecs.Store(execID, nil)
	}
	return fate
}

// discardAbandonedExecs repeats discardExec for the abandoned processes of a container.
func (r *Runtime) discardAbandonedExecs(ctx context.Context, id string) error {
	cached := r.cache.get(id)
	if cached == nil {
		return nil
	}
	for execID := range cached.abandonedExecs.Range {
		if r.discardExec(ctx, id, execID.(string)) == execAbandoned {
			return errNoResponse
		}
		cached.abandonedExecs.Delete(execID)
	}
	return nil
}

// killExec sends SIGKILL to an exec process, and waits for its exit.
func (r *Runtime) killExec(ctx context.Context, id, execID string) execFate {
	_, err := r.tasks.Kill(ctx, &tasks.KillRequest{ContainerID: id, ExecID: execID, Signal: uint32(syscall.SIGKILL)})
	if err != nil {
		err = translateError(err)
		interrupted := ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded)
		if interrupted || errors.Is(err, container.ErrGone) {
			return execAbandoned
		}
		return execNotRunning
	}
	// A shim that resumes after a stall can signal a process that has exited, but is not yet reaped.
	if code, err := r.waitExec(ctx, id, execID, 0); err == nil && code != exitKilled {
		return execNotRunning
	}
	return execKilled // even if it does not exit, as in uninterruptible I/O
}

func (r *Runtime) deleteExec(ctx context.Context, id, execID string) error {
	_, err := r.tasks.DeleteProcess(ctx, &tasks.DeleteProcessRequest{ContainerID: id, ExecID: execID})
	return err
}
