package ctrd

import (
	"cmp"
	"fmt"
	"path/filepath"

	"github.com/containerd/containerd/api/types/runc/options"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/typeurl/v2"

	"github.com/troupe-sh/troupe/runtime/container"
)

// defaultRuntime is containerd's own shim for runc.
const defaultRuntime = "io.containerd.runc.v2"

// runtimeOf returns the runtime for a RuntimeClass handler, which defaults to runc. A leased container's
// process must be in its cgroup before it starts, so that the keeper can kill it if the lease expires.
// Troupe's shim creates no process that early, so it is not used for those.
func (r *Runtime) runtimeOf(handler string, leased bool) (containers.RuntimeInfo, error) {
	handler = cmp.Or(handler, "runc")
	useOwnShim := r.c.ShimPath != "" && !leased && !r.shimFailed.Load()
	switch name, ok := r.c.Runtimes[handler]; {
	case filepath.IsAbs(name):
		program, err := typeurl.MarshalAny(&options.Options{BinaryName: name})
		return containers.RuntimeInfo{Name: defaultRuntime, Options: program}, err
	case ok:
		return containers.RuntimeInfo{Name: name}, nil
	case handler == "runc" && useOwnShim:
		return containers.RuntimeInfo{Name: r.c.ShimPath}, nil
	case handler == "runc":
		return containers.RuntimeInfo{Name: defaultRuntime}, nil
	}
	return containers.RuntimeInfo{}, fmt.Errorf("runtime class handler %q: %w: it is not configured on this node: add it to the agent's --runtimes", handler, container.ErrInvalid)
}

// runtimeFor is what runs a container of a sandbox, and the host ID of the container's root.
func (r *Runtime) runtimeFor(box container.SandboxSpec, leased bool) (runtime containers.RuntimeInfo, hostRoot uint32, err error) {
	if runtime, err = r.runtimeOf(box.RuntimeClass, leased); err != nil || !box.UserNamespace {
		return runtime, 0, err
	}
	if hostRoot, err = r.sandboxes.HostRoot(box.ID); err != nil {
		return runtime, 0, err
	}
	runtime, err = r.userRuntime(cmp.Or(box.RuntimeClass, "runc"), hostRoot)
	return runtime, hostRoot, err
}

// isRunc reports whether runtime uses the standard runc binary.
func isRunc(runtime containers.RuntimeInfo) bool {
	noOptions := runtime.Options == nil || runtime.Options.GetTypeUrl() == ""
	return filepath.Base(runtime.Name) == container.Shim || runtime.Name == defaultRuntime && noOptions
}
