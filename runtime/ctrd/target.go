package ctrd

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/troupe-sh/troupe/runtime/container"
)

// A container can join the PID namespace of another container in its pod. Its OCI spec refers to a bind mount
// of that namespace, because a PID could be reused before the container starts, possibly under a later agent.

func (r *Runtime) targetPin(sandbox, id string) string {
	return filepath.Join(r.config.RunDir, "netns", sandbox, "pid-"+id)
}

// targetNS pins the PID namespace of a container's target and returns its path.
func (r *Runtime) targetNS(ctx context.Context, s container.Spec) (string, error) {
	all, err := r.containers.List(ctx, fmt.Sprintf("labels.%q==%q,labels.%q==%q", labelSandbox, s.Sandbox, labelName, s.Target))
	if err != nil {
		return "", translateError(err)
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
		// If the target is still running, its PID was not reused before the pin.
		if again, err := r.task(ctx, c.ID); err == nil && running(again) && again.Pid == p.Pid {
			return pin, nil
		}
		if err := unpin(pin); err != nil {
			return "", err
		}
	}
	return "", fmt.Errorf("target container %q: %w", s.Target, container.ErrNoTarget)
}

// unpinTargetNS removes what targetNS made.
func (r *Runtime) unpinTargetNS(sandbox, id string) error {
	pin := r.targetPin(sandbox, id)
	if err := unpin(pin); err != nil {
		return err
	}
	return removeIfExists(pin)
}
