package ctrd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"

	"github.com/troupe-sh/troupe/runtime/container"
)

// task returns a container's task, or ErrNotFound.
func (r *Runtime) task(ctx context.Context, id string) (*task.Process, error) {
	got, err := r.tasks.Get(ctx, &tasks.GetRequest{ContainerID: id})
	if errors.Is(fromGRPC(err), context.DeadlineExceeded) && ctx.Err() == nil {
		// The shim is not responding. containerd 1.x reports this status itself.
		got = &tasks.GetResponse{Process: &task.Process{ID: id, Status: task.Status_UNKNOWN}}
	} else if err != nil {
		return nil, translateError(err)
	}
	r.noticeSilence(id, got.Process)
	return got.Process, nil
}

func running(p *task.Process) bool {
	return p.Status == task.Status_RUNNING || p.Status == task.Status_PAUSED || p.Status == task.Status_PAUSING
}

// createTask creates a container's task. The first task of a group starts the shim.
func (r *Runtime) createTask(ctx context.Context, id string, cached *cachedContainer) error {
	if cached.isRestart || cached.startPending.Load() { // a first attempt does not pay for the check
		if err := r.checkShim(ctx, cached.sandbox, id); err != nil {
			return err
		}
	}
	var mounts []mount.Mount
	if prepared := cached.rootfs.Swap(nil); prepared != nil { // cached by Create for the first attempt only
		mounts = *prepared
	} else if !cached.isSandboxInit {
		var err error
		if mounts, err = r.snapshots.Mounts(ctx, r.layerOf(id)); err != nil {
			return fmt.Errorf("get the root file system: %w", translateError(err))
		}
	}
	if cached.rootHostUID != 0 { // the pod has a user namespace
		defer func() {
			if err := r.unstageIDMappedMounts(id); err != nil { // tried again when the container is removed
				r.config.Log.Warn("cannot remove staged ID-mapped mounts", "container", id, "error", err)
			}
		}()
		var err error
		if mounts, err = r.stageIDMappedMounts(id, cached, mounts); err != nil {
			return err
		}
	}
	request := &tasks.CreateTaskRequest{
		ContainerID: id, Rootfs: mount.ToProto(withMountLabel(mounts, cached.mountLabel)), Terminal: cached.tty,
		Stdin: r.stdinPath(id, cached), Stdout: cached.log.Stdout, Stderr: cached.log.Stderr,
	}
	if cached.stdin && request.Stdout == "" {
		request.Stdout = os.DevNull // the shim needs output streams if there is stdin
		if !cached.tty {
			request.Stderr = os.DevNull
		}
	}
	unlock := r.shimGroups.lockForCreate(cached.sandbox)
	defer unlock()
	err := r.requestTask(ctx, cached, request)
	if err == nil || !cached.usesTroupeShim {
		return err
	}
	if retryIsPointless(ctx, err) || errors.Is(translateError(err), container.ErrGone) {
		return err
	}
	return r.fallBack(ctx, cached, request, err)
}

// fallBack creates a task with containerd's shim after Troupe's shim failed with cause. If that
// shim starts, it runs all new containers until the agent restarts.
func (r *Runtime) fallBack(ctx context.Context, cached *cachedContainer, request *tasks.CreateTaskRequest, cause error) error {
	request.RuntimePath = defaultRuntime
	err := r.requestTask(ctx, cached, request)
	shimStarted := err == nil || runcFailed(err)
	if !shimStarted {
		return cause
	}
	if !r.shimFailed.Swap(true) {
		r.config.Log.Warn("cannot start Troupe's shim; using containerd's default shim until the agent restarts, so containers start more slowly", "shim", r.config.ShimPath, "error", cause)
	}
	return err
}

// runcFailed reports whether err is from a shim that works, but whose runc could not create the container.
func runcFailed(err error) bool { return strings.Contains(err.Error(), "OCI runtime create failed") }

// retryIsPointless reports whether another attempt to create a task is pointless.
func retryIsPointless(ctx context.Context, err error) bool {
	wouldFailAgain := errdefs.IsAlreadyExists(err) || runcFailed(err)
	callerGaveUp := ctx.Err() != nil || deadlineReached(ctx)
	return wouldFailAgain || callerGaveUp
}

// requestTask sends request to containerd, and retries while the group's shim is exiting.
func (r *Runtime) requestTask(ctx context.Context, cached *cachedContainer, request *tasks.CreateTaskRequest) error {
	id := request.ContainerID
	for try := 0; ; try++ {
		if err := r.sandboxes.Expect(cached.cgroup); err != nil { // prepares the container's cpuset
			return err
		}
		_, err := r.tasks.Create(ctx, request)
		err = fromGRPC(err)
		if err == nil {
			cached.mayHaveLeftovers.Store(false)
			cached.exitReported.Store(false)
			r.shimGroups.markHasTask(cached.sandbox, id)
			return nil
		}
		// An interrupted earlier start can leave a shim, a dead task or a bundle directory that makes Create fail.
		cleared, clearErr := r.clearLeftovers(ctx, id, cached, err)
		switch {
		case clearErr != nil:
			return clearErr
		case cleared && try < shimTries:
			continue
		case retryIsPointless(ctx, err) || try == shimTries:
			if errors.Is(translateError(err), container.ErrGone) || ctx.Err() != nil {
				cached.mayHaveLeftovers.Store(true)
			}
			return err
		}
		// The group's shim was exiting. The next attempt starts a new one.
		select {
		case <-ctx.Done():
		case <-time.After(shimWait):
		}
	}
}

const (
	shimTries = 5
	shimWait  = 20 * time.Millisecond
)

// removeTask kills and deletes a task.
func (r *Runtime) removeTask(ctx context.Context, id string, cached *cachedContainer) error {
	p, err := r.task(ctx, id)
	if err != nil && !errors.Is(err, container.ErrNotFound) { // even without a task, a shim may remain
		return err
	}
	if err == nil && p.Status != task.Status_STOPPED {
		if err := r.kill(ctx, id, syscall.SIGKILL); err != nil && !errdefs.IsNotFound(err) && !strings.Contains(err.Error(), "process already finished") {
			return fmt.Errorf("kill: %w", translateError(err))
		}
		waitCtx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		exit, err := r.tasks.Wait(waitCtx, &tasks.WaitRequest{ContainerID: id})
		if err != nil && !errdefs.IsNotFound(fromGRPC(err)) {
			return fmt.Errorf("wait for exit: %w", translateError(err))
		}
		// containerd's event can arrive after the container's state is deleted, or be lost with the shim.
		killed := err == nil && running(p)
		if killed && !cached.isSandboxInit && !cached.exitReported.Swap(true) {
			r.events.emit(container.Event{Kind: container.ContainerExited, ContainerID: id, ExitCode: exit.ExitStatus, At: exit.ExitedAt.AsTime()})
		}
	}
	// Let container starts go first: they contend for the same locks and are more urgent.
	r.startLimiter.yield(ctx)
	unlock := r.shimGroups.lockForDelete(cached.sandbox, id)
	defer unlock()
	if errors.Is(err, container.ErrNotFound) {
		r.killDroppedShim(ctx, cached.sandbox)
	}
	return r.deleteTask(ctx, id)
}
