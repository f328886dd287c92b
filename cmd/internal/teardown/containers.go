package teardown

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/defaults"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
)

const (
	dialTimeout = 5 * time.Second // for containerd to answer
	killTimeout = time.Minute     // for a container that is killed
	killAgain   = 50 * time.Millisecond
)

// withContainerd calls f with a client in the agent's namespace. A private
// containerd that is dead is no error: what it ran is found by its processes
// and mounts. The machine's own must answer, for only it can forget, unless it is
// no longer installed.
func (a *Agent) withContainerd(ctx context.Context, f func(context.Context, *containerd.Client) error) error {
	c, err := containerd.New(a.Settings.Containerd, containerd.WithTimeout(dialTimeout))
	if err == nil {
		defer c.Close()
		_, err = c.Version(ctx)
	}
	if err != nil {
		if a.Settings.PrivateContainerd {
			return nil
		}
		if uninstalled(a.Settings.Containerd) {
			a.Orphaned = true
			return nil
		}
		return fmt.Errorf("containerd does not respond at %s: start it and run \"troupe down\" again: %w", a.Settings.Containerd, err)
	}
	return f(namespaces.WithNamespace(ctx, a.Settings.ContainerdNamespace), c)
}

// uninstalled tells whether the machine's own containerd was removed from it. One at
// another address may come from anywhere.
func uninstalled(address string) bool {
	_, err := exec.LookPath("containerd")
	return address == defaults.DefaultAddress && errors.Is(err, exec.ErrNotFound)
}

// running is a container that is asked to end.
type running struct {
	task containerd.Task
	exit <-chan containerd.ExitStatus
}

// containers ends all at once: SIGTERM, after the grace SIGKILL.
func (r *removal) containers(ctx context.Context) error {
	return r.withContainerd(ctx, func(ctx context.Context, c *containerd.Client) error {
		all, err := c.Containers(ctx)
		if err != nil {
			return fmt.Errorf("list containers: %w", err)
		}
		var tasks []running
		var failed []error
		for _, ctr := range all {
			t, err := terminate(ctx, ctr)
			if t.task != nil {
				tasks = append(tasks, t)
			}
			if err != nil && !gone(err) {
				failed = append(failed, fmt.Errorf("stop container %s: %w", ctr.ID(), err))
			}
		}
		notKilled, err := r.await(ctx, tasks)
		if err != nil {
			return err
		}
		r.stopped = len(tasks)
		return errors.Join(append(failed, notKilled...)...)
	})
}

// terminate sends SIGTERM to a container; one that does not run is gone.
func terminate(ctx context.Context, ctr containerd.Container) (running, error) {
	for until := time.Now().Add(killTimeout); ; time.Sleep(killAgain) {
		t, err := signal(ctx, ctr)
		if !shimEnded(err) || ctx.Err() != nil || time.Now().After(until) {
			return t, err
		}
	}
}

func signal(ctx context.Context, ctr containerd.Container) (running, error) {
	t, err := ctr.Task(ctx, nil)
	if err != nil {
		return running{}, err
	}
	exit, err := t.Wait(ctx)
	if err != nil {
		return running{}, err
	}
	return running{t, exit}, t.Kill(ctx, syscall.SIGTERM)
}

// await removes the tasks one after another as they end, and kills those that run
// when the grace is over.
func (r *removal) await(ctx context.Context, tasks []running) (failed []error, err error) {
	deadline, cancel := context.WithTimeout(ctx, r.grace)
	defer cancel()
	late := false
	for _, t := range tasks {
		select {
		case <-t.exit:
		case <-deadline.Done():
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if deadline.Err() != nil && !late {
			late = true
			if err := r.unlimit(); err != nil {
				return nil, err
			}
		}
		if err := kill(ctx, t.task); err != nil {
			failed = append(failed, fmt.Errorf("stop container %s: %w", t.task.ID(), err))
		}
	}
	return failed, nil
}

// kill ends a container at once and removes its task. containerd may not have
// known that it runs, while its shim was busy: then it is done again.
func kill(ctx context.Context, t containerd.Task) error {
	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()
	for {
		err := finish(ctx, t)
		if err == nil || errdefs.IsNotFound(err) {
			return nil
		}
		if ctx.Err() != nil || !errdefs.IsFailedPrecondition(err) && !shimEnded(err) {
			return err
		}
		time.Sleep(killAgain)
	}
}

func finish(ctx context.Context, t containerd.Task) error {
	if err := t.Kill(ctx, syscall.SIGKILL, containerd.WithKillAll); err != nil && !gone(err) {
		return err
	}
	exit, err := t.Wait(ctx)
	if err != nil {
		return err
	}
	<-exit
	_, err = t.Delete(ctx)
	return err
}

// shimEnded is the answer about a container whose shim ends while it is asked. A moment
// later containerd has noticed, and knows of no task.
func shimEnded(err error) bool {
	return err != nil && strings.Contains(err.Error(), "ttrpc: closed")
}

// gone is the answer about a process that ended meanwhile.
func gone(err error) bool {
	return errdefs.IsNotFound(err) || errdefs.IsFailedPrecondition(err) || strings.Contains(err.Error(), "process already finished")
}
