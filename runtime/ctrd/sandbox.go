package ctrd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Configure implements [container.Runtime].
func (r *Runtime) Configure(ctx context.Context, n container.Network) error {
	before := r.sandboxes.IPv6()
	err := r.sandboxes.Configure(ctx, n)
	if !before && r.sandboxes.IPv6() { // existing sandboxes may lack IPv6 now; a Gap makes subscribers list them again
		r.events.emit(container.Event{Kind: container.Gap, At: time.Now()})
	}
	return err
}

// AddIPv6 implements [container.Runtime].
func (r *Runtime) AddIPv6(ctx context.Context, id string) (container.Sandbox, error) {
	return r.sandboxes.AddIPv6(ctx, id)
}

// RunSandbox implements [container.Runtime].
func (r *Runtime) RunSandbox(ctx context.Context, s container.SandboxSpec) (container.Sandbox, error) {
	// Reject an unknown RuntimeClass handler before creating anything.
	if _, err := r.runtimeForHandler(s.RuntimeClass, false); err != nil {
		return container.Sandbox{}, fmt.Errorf("sandbox %s: %w", s.ID, err)
	}
	done := r.startLimiter.acquire(ctx, prioritySandbox)
	// Run also repairs an existing sandbox. It restores lost bind mounts of the namespaces from a running
	// container's process, so that the containers need not restart.
	sb, err := r.sandboxes.Run(ctx, s, func() uint32 { return r.runningPID(ctx, s.ID) })
	done()
	if err != nil {
		return container.Sandbox{}, err
	}
	if s.SharePID {
		if err := r.runInit(r.withNamespace(ctx), s); err != nil {
			return container.Sandbox{}, fmt.Errorf("sandbox %s: init process: %w", s.ID, err)
		}
	}
	return sb, nil
}

// runningPID returns the PID of any running container in a sandbox, or 0.
func (r *Runtime) runningPID(ctx context.Context, id string) uint32 {
	for cid := range r.cache.inSandbox(id) {
		if p, err := r.task(r.withNamespace(ctx), cid); err == nil && running(p) {
			return p.Pid
		}
	}
	return 0
}

// RemoveSandbox implements [container.Runtime].
func (r *Runtime) RemoveSandbox(ctx context.Context, id string) error {
	if !validID.MatchString(id) {
		return fmt.Errorf("remove sandbox %q: %w", id, container.ErrInvalid)
	}
	all, err := r.containers.List(r.withNamespace(ctx), fmt.Sprintf("labels.%q==%q", labelSandbox, id))
	if err != nil {
		return fmt.Errorf("remove sandbox %s: list its containers: %w", id, translateError(err))
	}
	ids := map[string]bool{}
	for _, c := range all {
		ids[c.ID] = true
	}
	// A container that was removed externally still has its state directory.
	dir := filepath.Join(r.config.DataDir, "pods", id, "containers")
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove sandbox %s: %w", id, err)
	}
	for _, e := range entries {
		ids[e.Name()] = true
	}
	done := make(chan error, len(ids))
	for cid := range ids {
		go func() { done <- r.Remove(ctx, cid) }()
	}
	err = nil
	for range ids {
		err = errors.Join(err, <-done)
	}
	if err != nil {
		return fmt.Errorf("remove sandbox %s: %w", id, err)
	}
	for cid := range ids {
		if err := r.removeState(r.withNamespace(ctx), id, cid); err != nil {
			return fmt.Errorf("remove sandbox %s: %w", id, err)
		}
	}
	if err := errors.Join(os.RemoveAll(dir), os.RemoveAll(r.keptVolumesDir(id))); err != nil {
		return fmt.Errorf("remove sandbox %s: %w", id, err)
	}
	if r.config.Devices != nil {
		if err := r.config.Devices.Release(id); err != nil {
			return fmt.Errorf("remove sandbox %s: %w", id, err)
		}
	}
	if err := r.sandboxes.Remove(ctx, id); err != nil {
		return err
	}
	r.shimGroups.forget(id)
	r.events.emit(container.Event{Kind: container.Removed, ContainerID: id, At: time.Now()})
	return nil
}

// Dial implements [container.Runtime].
func (r *Runtime) Dial(ctx context.Context, sandbox string, port uint16) (net.Conn, error) {
	return r.sandboxes.Dial(ctx, sandbox, port)
}

// Sandboxes implements [container.Runtime]. A sandbox with a shared PID namespace is ready only while its PID 1
// runs.
func (r *Runtime) Sandboxes(context.Context) ([]container.Sandbox, error) {
	all, err := r.sandboxes.List()
	for i, b := range all {
		if b.Ready {
			spec, _, err := r.sandboxes.Spec(b.ID)
			all[i].Ready = err == nil && (!spec.SharePID || r.initRuns(b.ID))
		}
	}
	return all, err
}

// DescribeSandbox returns the stored spec and IPv4 address of a sandbox.
func (r *Runtime) DescribeSandbox(id string) (container.SandboxSpec, netip.Addr, error) {
	return r.sandboxes.Describe(id)
}
