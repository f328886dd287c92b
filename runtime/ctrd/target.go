package ctrd

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/troupe-sh/troupe/runtime/container"
)

// A container may see the processes of another of its pod. Its specification
// names a pin of that one's process namespace and no process: until it starts,
// also by a later agent, the number may have become another process's.

func (r *Runtime) targetPin(sandbox, id string) string {
	return filepath.Join(r.c.RunDir, "netns", sandbox, "pid-"+id)
}

// targetNS is the process namespace of a container's target, as a path.
func (r *Runtime) targetNS(ctx context.Context, s container.Spec) (string, error) {
	all, err := r.containers.List(ctx, fmt.Sprintf("labels.%q==%q,labels.%q==%q", labelSandbox, s.Sandbox, labelName, s.Target))
	if err != nil {
		return "", kind(err)
	}
	pin := r.targetPin(s.Sandbox, s.ID)
	for _, c := range all {
		p, err := r.task(ctx, c.ID)
		if errors.Is(err, container.ErrNotFound) || err == nil && !running(p) {
			continue
		}
		if err != nil {
			return "", err
		}
		if err := pinPID(p.Pid, pin); err != nil {
			return "", err
		}
		// If it runs still, the number was its own when it was pinned.
		if again, err := r.task(ctx, c.ID); err == nil && running(again) && again.Pid == p.Pid {
			return pin, nil
		}
		if err := unpin(pin); err != nil {
			return "", err
		}
	}
	return "", fmt.Errorf("target container %q: %w", s.Target, container.ErrNoTarget)
}

// forgetTarget removes what targetNS made.
func (r *Runtime) forgetTarget(sandbox, id string) error {
	pin := r.targetPin(sandbox, id)
	if err := unpin(pin); err != nil {
		return err
	}
	return removeIfThere(pin)
}
