package nodemetrics

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Runtime returns r with its state-changing calls measured.
func (m *Metrics) Runtime(r container.Runtime) container.Runtime { return measuredRuntime{r, m} }

type measuredRuntime struct {
	container.Runtime
	metrics *Metrics
}

// observe records a call under the name of the corresponding CRI operation.
func (r measuredRuntime) observe(operation string, start time.Time, err *error) {
	r.metrics.operations.WithLabelValues(operation).Inc()
	r.metrics.operationSeconds.WithLabelValues(operation).Observe(time.Since(start).Seconds())
	failures := r.metrics.operationErrors.WithLabelValues(operation) // creates the series, at 0, on success too
	if *err != nil && !errors.Is(*err, context.Canceled) {
		failures.Inc()
	}
}

// RunSandbox implements [container.Runtime].
func (r measuredRuntime) RunSandbox(ctx context.Context, s container.SandboxSpec) (_ container.Sandbox, err error) {
	defer r.observe("run_podsandbox", time.Now(), &err)
	return r.Runtime.RunSandbox(ctx, s)
}

// RemoveSandbox implements [container.Runtime]. It also deletes the pod's probe metrics.
func (r measuredRuntime) RemoveSandbox(ctx context.Context, id string) (err error) {
	defer r.observe("remove_podsandbox", time.Now(), &err)
	defer r.metrics.probes.forget(id) // a sandbox's ID is its pod's UID
	return r.Runtime.RemoveSandbox(ctx, id)
}

// Create implements [container.Runtime].
func (r measuredRuntime) Create(ctx context.Context, s container.Spec) (err error) {
	defer r.observe("create_container", time.Now(), &err)
	return r.Runtime.Create(ctx, s)
}

// Start implements [container.Runtime].
func (r measuredRuntime) Start(ctx context.Context, id string) (err error) {
	defer r.observe("start_container", time.Now(), &err)
	return r.Runtime.Start(ctx, id)
}

// Update implements [container.Runtime].
func (r measuredRuntime) Update(ctx context.Context, id string, resources container.Resources, grant string) (err error) {
	defer r.observe("update_container", time.Now(), &err)
	return r.Runtime.Update(ctx, id, resources, grant)
}

// Signal implements [container.Runtime].
func (r measuredRuntime) Signal(ctx context.Context, id string, sig syscall.Signal) (err error) {
	defer r.observe("stop_container", time.Now(), &err)
	return r.Runtime.Signal(ctx, id, sig)
}

// Remove implements [container.Runtime].
func (r measuredRuntime) Remove(ctx context.Context, id string) (err error) {
	defer r.observe("remove_container", time.Now(), &err)
	return r.Runtime.Remove(ctx, id)
}

// Pull implements [container.Runtime].
func (r measuredRuntime) Pull(ctx context.Context, name string, auth container.Auth, p *container.Progress) (_ container.Image, err error) {
	defer r.observe("pull_image", time.Now(), &err)
	return r.Runtime.Pull(ctx, name, auth, p)
}

// RemoveImage implements [container.Runtime].
func (r measuredRuntime) RemoveImage(ctx context.Context, name string) (err error) {
	defer r.observe("remove_image", time.Now(), &err)
	return r.Runtime.RemoveImage(ctx, name)
}
