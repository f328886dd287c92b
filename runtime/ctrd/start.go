package ctrd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/errdefs"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Starting a container involves the keeper, a process that outlives the agent and collects container logs.
// Containers of at-most-once pods (those with log.Lease set) may run only while the node holds a lease from the
// control plane, and the keeper kills them when it expires.

// Start implements [container.Runtime].
func (r *Runtime) Start(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(r.withNamespace(ctx), callTimeout)
	defer cancel()
	err := r.start(ctx, id)
	if err != nil && deadlineReached(ctx) {
		err = errNoResponse
	}
	if cached := r.cache.get(id); cached != nil {
		unavailable := errors.Is(err, container.ErrBusy) || errors.Is(err, container.ErrGone)
		cached.startPending.Store(unavailable || errors.Is(err, context.DeadlineExceeded))
	}
	if err != nil {
		return fmt.Errorf("start container %s: %w", id, err)
	}
	return nil
}

func (r *Runtime) start(ctx context.Context, id string) error {
	cached, err := r.lookup(ctx, id)
	if err != nil {
		return err
	}
	if r.shimWatches.isWatched(cached.sandbox) {
		return errShimSilent
	}
	if !cached.starting.CompareAndSwap(false, true) {
		return fmt.Errorf("it is already starting: %w", container.ErrBusy)
	}
	defer cached.starting.Store(false)
	if _, err := os.Stat(string(r.stateDir(cached.sandbox, id))); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("its state directory is missing: %w", container.ErrNotReady)
	}
	releaseSlot := r.startLimiter.acquire(ctx, priorityContainer)
	defer releaseSlot()
	cgroup.ExpectMove() // speeds up runc's move of the process into its cgroup
	release, err := r.makeIO(id, cached)
	if err != nil {
		return err
	}
	defer release()
	followed := make(chan error, 1)
	follow := func() { followed <- r.collectLogs(ctx, cached) } // even if it is running, because the keeper may have lost it
	if cached.log.Lease == "" {
		go follow()
	} else {
		follow() // the keeper must know it before it starts, to kill it when the lease expires
	}
	err = r.run(ctx, id, cached)
	return cmp.Or(err, <-followed)
}

// run creates and starts the task, unless an earlier call did. The start marker is written between the two
// steps: a container with the marker has had a task, and one without it has never run.
func (r *Runtime) run(ctx context.Context, id string, cached *cachedContainer) error {
	dir := r.stateDir(cached.sandbox, id)
	_, err := os.Stat(dir.started())
	taskExisted := err == nil // by an earlier call
	if !taskExisted {
		if taskExisted, err = r.ensureTask(ctx, id, cached); err != nil {
			return err
		}
	}
	if taskExisted {
		switch p, err := r.task(ctx, id); {
		case errors.Is(err, container.ErrNotFound):
			return fmt.Errorf("it has already run and its task no longer exists: %w", container.ErrNotReady)
		case err != nil:
			return err
		case running(p):
			return dir.markStarted()
		case p.Status == task.Status_UNKNOWN:
			return errShimSilent
		case p.Status != task.Status_CREATED:
			return fmt.Errorf("it has exited: %w", container.ErrNotReady)
		}
	}
	if err := r.checkLease(ctx, id, cached); err != nil {
		return errors.Join(err, r.deleteTask(ctx, id))
	}
	if err := errors.Join(removeIfExists(dir.started()), dir.markStarted()); err != nil { // the marker's mtime is the start time
		return err
	}
	return r.startTask(ctx, id, cached)
}

// ensureTask creates the task. It reports whether the task already existed, as after a lost response.
func (r *Runtime) ensureTask(ctx context.Context, id string, cached *cachedContainer) (existed bool, err error) {
	// Check first: without a lease, the keeper kills every process in the cgroup.
	if err := r.checkLease(ctx, id, cached); err != nil {
		return false, err
	}
	err = r.createTask(ctx, id, cached)
	if errdefs.IsAlreadyExists(err) {
		return true, nil
	}
	if err != nil {
		// The lease may have expired meanwhile, which would explain the failure.
		return false, cmp.Or(r.checkLease(ctx, id, cached), commandError(translateError(err)))
	}
	return false, nil
}

// startTask starts the task. After a definite failure, it deletes the task and the start marker.
func (r *Runtime) startTask(ctx context.Context, id string, cached *cachedContainer) error {
	started, err := r.tasks.Start(ctx, &tasks.StartRequest{ContainerID: id})
	if err == nil {
		cached.pid.Store(started.Pid)
		return nil
	}
	err = translateError(err)
	if errdefs.IsFailedPrecondition(err) {
		return fmt.Errorf("%w: %w", container.ErrNotReady, err) // it was killed, and perhaps it ran
	}
	timedOut := errors.Is(err, context.DeadlineExceeded) || deadlineReached(ctx)
	if timedOut || errors.Is(err, container.ErrGone) || ctx.Err() != nil {
		return err // it may be running; the next Start or Remove finds out
	}
	cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	unlock := r.shimGroups.lockForDelete(cached.sandbox, id)
	deleteErr := r.deleteTask(cleanupCtx, id)
	unlock()
	if deleteErr != nil {
		if p, lookupErr := r.task(cleanupCtx, id); lookupErr == nil && running(p) {
			return err // only the response was late; keep the marker so that the exit is reported
		}
	}
	return errors.Join(commandError(err), removeIfExists(r.stateDir(cached.sandbox, id).started()))
}

// checkLease returns ErrBusy if the container must wait for the node's lease.
func (r *Runtime) checkLease(ctx context.Context, id string, cached *cachedContainer) error {
	if cached.log.Lease == "" {
		return nil
	}
	if err := r.config.Logs.May(ctx, id); err != nil {
		return fmt.Errorf("%w: %w", container.ErrBusy, err)
	}
	return nil
}

// invalidCommand matches runc's errors for a missing command, user or directory.
var invalidCommand = regexp.MustCompile(`exec: "|exec /|chdir to cwd|unable to find user|not a directory`)

// commandError wraps errors that no retry can fix in ErrInvalid.
func commandError(err error) error {
	if invalidCommand.MatchString(err.Error()) && !errors.Is(err, container.ErrInvalid) {
		return fmt.Errorf("%w: %w", container.ErrInvalid, err)
	}
	return err
}
