package sim

import (
	"context"
	"errors"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// TestFailurePoints (failpoints_test.go) replays a script with one injected failure at a time. The wrappers in this
// file report to the replay r. Setting r.lastChange makes the current step a failure point, and r.reached records a
// milestone in a container's lifecycle. Grace periods and back-offs may differ from those of the undisturbed run by
// graceTolerance (3 seconds).

// The paths of the scripts' hooks.
const (
	postStartPath = "/after"
	failOncePath  = "/fail-once" // a postStart hook that fails in the first container
	preStopPath   = "/before"
)

// observeContainers wraps the node's runtime, probes and nftables table, so that hooks and pulls take time and r sees
// their effects.
func (r *replay) observeContainers() {
	r.lifecycles, r.unhealthy = map[string]*lifecycle{}, map[string]bool{}
	r.adjustDeps = func(d *actors.NodeDeps) {
		d.Runtime, d.Probes, d.Table = observedRuntime{d.Runtime, r}, observedProbes{d.Probes, r}, observedTable{d.Table, r}
		d.Backoff = 5 * time.Second // longer than graceTolerance
	}
	r.runtime.Subscribe(func(e container.Event) {
		if e.Kind == container.ContainerExited {
			r.reached(e.ContainerID, processExit)
		}
	})
	var checked uint64
	r.w.Check(func() error {
		if r.hub().Seq() == checked {
			return nil
		}
		checked = r.hub().Seq()
		return r.checkReadiness()
	})
}

// takeTime blocks a call for two seconds, with failure points at its start and halfway. It returns an
// error if the call is interrupted.
func (r *replay) takeTime(ctx context.Context, what string) error {
	for range 2 {
		r.lastChange = what + " is in progress"
		if !r.w.Block(time.Second) || ctx.Err() != nil {
			return context.Canceled
		}
	}
	return nil
}

type observedRuntime struct {
	container.Runtime
	r *replay
}

func (o observedRuntime) RunSandbox(ctx context.Context, s container.SandboxSpec) (container.Sandbox, error) {
	o.r.lastChange = "a sandbox is created"
	return o.Runtime.RunSandbox(ctx, s)
}

func (o observedRuntime) RemoveSandbox(ctx context.Context, id string) error {
	o.r.lastChange = "a sandbox is removed"
	return o.Runtime.RemoveSandbox(ctx, id)
}

func (o observedRuntime) LimitSandbox(ctx context.Context, id string, res container.Resources) error {
	o.r.lastChange = "a sandbox is resized"
	return o.Runtime.LimitSandbox(ctx, id, res)
}

func (o observedRuntime) Update(ctx context.Context, id string, res container.Resources, grant string) error {
	o.r.lastChange = "a container is resized"
	return o.Runtime.Update(ctx, id, res, grant)
}

func (o observedRuntime) Pull(ctx context.Context, name string, auth container.Auth, p *container.Progress) (container.Image, error) {
	if err := o.r.takeTime(ctx, "a pull"); err != nil {
		return container.Image{}, err
	}
	return o.Runtime.Pull(ctx, name, auth, p)
}

func (o observedRuntime) Start(ctx context.Context, id string) error {
	o.r.lastChange = "a container is created"
	if !o.r.w.Block(10*time.Millisecond) || ctx.Err() != nil {
		return context.Canceled
	}
	c, _ := o.r.runtime.Container(ctx, id) // Start reports the same error
	if err := o.Runtime.Start(ctx, id); err != nil || c.State != container.Created {
		return err
	}
	if l := o.r.lifecycles[id]; l != nil {
		o.r.audit.fail("%s starts again with the same restart count", l)
	}
	o.r.lifecycles[id] = &lifecycle{container: c, at: map[milestone]time.Duration{}}
	o.r.reached(id, processStart)
	return nil
}

func (o observedRuntime) Signal(ctx context.Context, id string, sig syscall.Signal) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	o.r.stopping(id)
	if sig == syscall.SIGKILL {
		o.r.reached(id, killSignal)
	} else {
		o.r.reached(id, stopSignal)
		// Nothing else may happen late in a grace period, so add failure points there.
		o.r.w.AfterFunc(graceTolerance+time.Second, func() {
			if !o.r.lifecycles[id].has(processExit) {
				o.r.lastChange = "a grace period is in progress"
			}
		})
	}
	return o.Runtime.Signal(ctx, id, sig)
}

type observedProbes struct {
	actors.Probes
	r *replay
}

func (o observedProbes) Probe(ctx context.Context, t pod.Target, p *corev1.Probe) pod.Answer {
	if o.r.unhealthy[t.ID] && p.HTTPGet.Path == "/live" {
		return pod.Answer{Outcome: pod.Failed, Output: "unhealthy"}
	}
	return o.Probes.Probe(ctx, t, p)
}

func (o observedProbes) Hook(ctx context.Context, t pod.Target, h *corev1.LifecycleHandler) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	end := postStartEnd
	if h.HTTPGet.Path == preStopPath {
		end = preStopEnd
		o.r.stopping(t.ID)
	}
	if t.Addr == "" {
		o.r.audit.fail("the %s hook of %s has no pod IP", end, t.ID)
	}
	if err := o.r.takeTime(ctx, string(end)); err != nil {
		return err
	}
	o.r.reached(t.ID, end)
	if h.HTTPGet.Path == failOncePath && o.r.lifecycles[t.ID].container.Attempt == 0 {
		o.r.allowStop(t.ID)
		return errors.New("connection refused")
	}
	return o.Probes.Hook(ctx, t, h)
}

// allowStop tells the auditor that the agent has a reason to stop a container. The auditor (machine_audit_test.go)
// fails the test for any stop without one.
func (r *replay) allowStop(id string) { r.probes.unhealthy[id] = true }

type observedTable struct {
	netproxy.Table
	r *replay
}

func (o observedTable) Change(ctx context.Context, c ruleset.Change) error {
	o.r.lastChange = "the Service rules change"
	return o.Table.Change(ctx, c)
}
