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

// Start implements [container.Runtime].
func (r *Runtime) Start(ctx context.Context, id string) error {
	if err := r.start(r.in(ctx), id); err != nil {
		return fmt.Errorf("start container %s: %w", id, err)
	}
	return nil
}

func (r *Runtime) start(ctx context.Context, id string) error {
	k, err := r.recall(ctx, id)
	if err != nil {
		return err
	}
	if !k.starting.CompareAndSwap(false, true) {
		return fmt.Errorf("it is already starting: %w", container.ErrBusy)
	}
	defer k.starting.Store(false)
	if _, err := os.Stat(string(r.stateDir(k.sandbox, id))); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("its state directory is missing: %w", container.ErrNotReady)
	}
	defer r.turns.take(ctx, forContainer)()
	cgroup.ExpectMove()
	release, err := r.makeIO(id, k)
	if err != nil {
		return err
	}
	defer release()
	followed := make(chan error, 1)
	follow := func() { followed <- r.follow(ctx, k) } // also where it runs: a keeper may have lost it
	if k.log.Lease == "" {
		go follow()
	} else {
		follow() // before it can be started: the keeper ends it when the lease does
	}
	err = r.run(ctx, id, k)
	return cmp.Or(err, <-followed)
}

// run makes and starts the task, or finds that somebody has. The mark is written
// between the two: of one that has it there must be a task, and one that does not
// has never run.
func (r *Runtime) run(ctx context.Context, id string, k *known) error {
	dir := r.stateDir(k.sandbox, id)
	_, err := os.Stat(dir.started())
	made := err == nil // by somebody before
	if !made {
		if made, err = r.makeTask(ctx, id, k); err != nil {
			return err
		}
	}
	if made {
		switch p, err := r.task(ctx, id); {
		case errors.Is(err, container.ErrNotFound):
			return fmt.Errorf("it has already run and its task no longer exists: %w", container.ErrNotReady)
		case err != nil:
			return err
		case running(p):
			return dir.mark()
		case p.Status == task.Status_UNKNOWN:
			return fmt.Errorf("its shim is not responding: %w", container.ErrBusy)
		case p.Status != task.Status_CREATED:
			return fmt.Errorf("it has exited: %w", container.ErrNotReady)
		}
	}
	if err := r.may(ctx, id, k); err != nil {
		return errors.Join(err, r.deleteTask(ctx, id))
	}
	if err := errors.Join(removeIfThere(dir.started()), dir.mark()); err != nil { // its time is that of the start
		return err
	}
	return r.startTask(ctx, id, k)
}

// makeTask makes the task, or finds it made: an answer was lost.
func (r *Runtime) makeTask(ctx context.Context, id string, k *known) (made bool, err error) {
	// Before there is a task: without a lease the keeper ends all that stands in its control group.
	if err := r.may(ctx, id, k); err != nil {
		return false, err
	}
	err = r.createTask(ctx, id, k)
	if errdefs.IsAlreadyExists(err) {
		return true, nil
	}
	if err != nil {
		return false, cmp.Or(r.may(ctx, id, k), commandError(kind(err)))
	}
	return false, nil
}

// startTask takes the task and its mark away again if it certainly does not run.
func (r *Runtime) startTask(ctx context.Context, id string, k *known) error {
	started, err := r.tasks.Start(ctx, &tasks.StartRequest{ContainerID: id})
	if err == nil {
		k.pid.Store(started.Pid)
		return nil
	}
	err = kind(err)
	if errdefs.IsFailedPrecondition(err) {
		return fmt.Errorf("%w: %w", container.ErrNotReady, err) // it was killed, and perhaps it ran
	}
	if errors.Is(err, container.ErrGone) || ctx.Err() != nil {
		return err // perhaps it runs: the next Start or Remove sees what there is
	}
	clean, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanTimeout)
	defer cancel()
	left := r.groups.leave(k.sandbox, id)
	failed := r.deleteTask(clean, id)
	if left(); failed != nil {
		if p, gone := r.task(clean, id); gone == nil && running(p) {
			return err // the shim was too slow to say so: its end must count
		}
	}
	return errors.Join(commandError(err), removeIfThere(r.stateDir(k.sandbox, id).started()))
}

// may tells why a container that needs the machine's lease has to wait for it.
func (r *Runtime) may(ctx context.Context, id string, k *known) error {
	if k.log.Lease == "" {
		return nil
	}
	if err := r.c.Logs.May(ctx, id); err != nil {
		return fmt.Errorf("%w: %w", container.ErrBusy, err)
	}
	return nil
}

// What the runtime says of a command, user or directory that is not there.
var impossible = regexp.MustCompile(`exec: "|exec /|chdir to cwd|unable to find user|not a directory`)

// commandError marks what will never work.
func commandError(err error) error {
	if impossible.MatchString(err.Error()) && !errors.Is(err, container.ErrInvalid) {
		return fmt.Errorf("%w: %w", container.ErrInvalid, err)
	}
	return err
}
