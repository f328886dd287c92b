package teardown

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"

	tasksapi "github.com/containerd/containerd/api/services/tasks/v1"
	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/defaults"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
)

const (
	dialTimeout    = 5 * time.Second // for connecting to containerd
	killTimeout    = time.Minute     // for signalling or killing one container, with retries
	killRetryDelay = 50 * time.Millisecond
)

// withContainerd calls f with a client in the agent's containerd namespace. It skips f if a private
// containerd is down, because later steps find the containers by their processes and mounts. The host's
// containerd must respond unless it was uninstalled, because nothing else can delete its records.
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

// uninstalled reports whether the host's containerd was uninstalled. That is known only for the default
// address: the binary behind another socket need not be in PATH.
func uninstalled(address string) bool {
	_, err := exec.LookPath("containerd")
	return address == defaults.DefaultAddress && errors.Is(err, exec.ErrNotFound)
}

// stoppingTask is the task of a container that is being stopped.
type stoppingTask struct {
	task containerd.Task
	exit <-chan containerd.ExitStatus
}

// countRunning returns the number of running containers, or 0 if containerd does not respond.
func (a *Agent) countRunning(ctx context.Context) (running int) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	_ = a.withContainerd(ctx, func(ctx context.Context, c *containerd.Client) error { // stopContainers reports a failure
		list, err := c.TaskService().List(ctx, &tasksapi.ListTasksRequest{})
		running = len(list.GetTasks())
		return err
	})
	return running
}

func (r *removal) stopContainers(ctx context.Context) error {
	return r.stopSelected(ctx, func(string) bool { return true })
}

// stopSelected sends SIGTERM to the selected containers, and SIGKILL after the grace period.
func (r *removal) stopSelected(ctx context.Context, selected func(id string) bool) error {
	return r.withContainerd(ctx, func(ctx context.Context, c *containerd.Client) error {
		all, err := c.Containers(ctx)
		if err != nil {
			return fmt.Errorf("list containers: %w", err)
		}
		var tasks []stoppingTask
		var failed []error
		for _, ctr := range all {
			if !selected(ctr.ID()) {
				continue
			}
			t, err := terminate(ctx, ctr)
			if t.task != nil {
				tasks = append(tasks, t)
			}
			if err != nil && !isGone(err) {
				failed = append(failed, fmt.Errorf("stop container %s: %w", ctr.ID(), err))
			}
		}
		notKilled, err := r.awaitTasks(ctx, tasks)
		if err != nil {
			return err
		}
		r.stopped += len(tasks)
		return errors.Join(append(failed, notKilled...)...)
	})
}

// terminate sends SIGTERM to a container. If the container is not running, the error satisfies isGone.
func terminate(ctx context.Context, ctr containerd.Container) (stoppingTask, error) {
	for until := time.Now().Add(killTimeout); ; time.Sleep(killRetryDelay) {
		t, err := sendSIGTERM(ctx, ctr)
		if !isShimClosed(err) || ctx.Err() != nil || time.Now().After(until) {
			return t, err
		}
	}
}

// sendSIGTERM is one attempt of terminate. It subscribes to the task's exit before it signals.
func sendSIGTERM(ctx context.Context, ctr containerd.Container) (stoppingTask, error) {
	t, err := ctr.Task(ctx, nil)
	if err != nil {
		return stoppingTask{}, err
	}
	exit, err := t.Wait(ctx)
	if err != nil {
		return stoppingTask{}, err
	}
	return stoppingTask{t, exit}, t.Kill(ctx, syscall.SIGTERM)
}

// awaitTasks deletes the tasks in turn as they exit, and kills those that outlast the grace period.
func (r *removal) awaitTasks(ctx context.Context, tasks []stoppingTask) (failed []error, err error) {
	deadline, cancel := context.WithTimeout(ctx, r.grace)
	defer cancel()
	limitsLifted := false
	for _, t := range tasks {
		select {
		case <-t.exit:
		case <-deadline.Done():
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		// Even killed processes need CPU time to exit, and under a pod's limit thousands of them take minutes.
		if deadline.Err() != nil && !limitsLifted {
			limitsLifted = true
			if err := r.liftCPULimits(); err != nil {
				return nil, err
			}
		}
		if err := kill(ctx, t.task); err != nil {
			failed = append(failed, fmt.Errorf("stop container %s: %w", t.task.ID(), err))
		}
	}
	return failed, nil
}

// kill kills a container and deletes its task. It retries, because containerd may not know that the
// container is running while its shim is busy.
func kill(ctx context.Context, t containerd.Task) error {
	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()
	for {
		err := killAndDelete(ctx, t)
		if err == nil || errdefs.IsNotFound(err) {
			return nil
		}
		retryable := errdefs.IsFailedPrecondition(err) || isShimClosed(err)
		if ctx.Err() != nil || !retryable {
			return err
		}
		time.Sleep(killRetryDelay)
	}
}

func killAndDelete(ctx context.Context, t containerd.Task) error {
	if err := t.Kill(ctx, syscall.SIGKILL, containerd.WithKillAll); err != nil && !isGone(err) {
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

// isShimClosed reports whether the container's shim exited during the call. containerd soon notices, and
// then reports that the task does not exist.
func isShimClosed(err error) bool {
	return err != nil && strings.Contains(err.Error(), "ttrpc: closed")
}

// isGone reports whether err, which must not be nil, means that the process has already exited.
func isGone(err error) bool {
	return errdefs.IsNotFound(err) || errdefs.IsFailedPrecondition(err) || strings.Contains(err.Error(), "process already finished")
}
