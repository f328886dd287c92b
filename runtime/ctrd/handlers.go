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

// runtimeForHandler returns the runtime for a RuntimeClass handler, which defaults to runc.
//
// A leased container belongs to an at-most-once pod: the keeper (a process that outlives the agent) kills it
// when the node's lease expires. Its process must therefore be in its cgroup before it starts. Troupe's own shim
// creates no process that early, so such containers use containerd's shim.
func (r *Runtime) runtimeForHandler(handler string, leased bool) (containers.RuntimeInfo, error) {
	handler = cmp.Or(handler, "runc")
	useOwnShim := r.config.ShimPath != "" && !leased && !r.shimFailed.Load()
	switch name, ok := r.config.Runtimes[handler]; {
	case filepath.IsAbs(name):
		program, err := typeurl.MarshalAny(&options.Options{BinaryName: name})
		return containers.RuntimeInfo{Name: defaultRuntime, Options: program}, err
	case ok:
		return containers.RuntimeInfo{Name: name}, nil
	case handler == "runc" && useOwnShim:
		return containers.RuntimeInfo{Name: r.config.ShimPath}, nil
	case handler == "runc":
		return containers.RuntimeInfo{Name: defaultRuntime}, nil
	}
	return containers.RuntimeInfo{}, fmt.Errorf("runtime class handler %q: %w: it is not configured on this node: add it to the agent's --runtimes", handler, container.ErrInvalid)
}

// runtimeForSandbox returns the runtime for a sandbox's containers, and the host UID to which their root user is
// mapped. That UID is 0 without a user namespace.
func (r *Runtime) runtimeForSandbox(sandboxSpec container.SandboxSpec, leased bool) (runtime containers.RuntimeInfo, rootHostUID uint32, err error) {
	runtime, err = r.runtimeForHandler(sandboxSpec.RuntimeClass, leased)
	if err != nil || !sandboxSpec.UserNamespace {
		return runtime, 0, err
	}
	if rootHostUID, err = r.sandboxes.HostRoot(sandboxSpec.ID); err != nil {
		return runtime, 0, err
	}
	runtime, err = r.userNamespaceRuntime(cmp.Or(sandboxSpec.RuntimeClass, "runc"), rootHostUID)
	return runtime, rootHostUID, err
}

// isRunc reports whether runtime uses the standard runc binary.
func isRunc(runtime containers.RuntimeInfo) bool {
	noOptions := runtime.Options == nil || runtime.Options.GetTypeUrl() == ""
	isPlainDefault := runtime.Name == defaultRuntime && noOptions
	return filepath.Base(runtime.Name) == container.Shim || isPlainDefault
}
