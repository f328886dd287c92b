package ctrd

import (
	"fmt"
	"path/filepath"

	"github.com/containerd/containerd/api/types/runc/options"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/typeurl/v2"

	"github.com/troupe-sh/troupe/runtime/container"
)

// defaultRuntime is containerd's own shim for runc.
const defaultRuntime = "io.containerd.runc.v2"

// runtimeOf is what runs the containers of a RuntimeClass with that handler; "": of none.
// One that needs the machine's lease has to stand in its control group before it is started,
// where the keeper ends it if the lease does: our shim makes no such process.
func (r *Runtime) runtimeOf(handler string, leased bool) (containers.RuntimeInfo, error) {
	if handler == "" {
		handler = "runc"
	}
	switch name, ok := r.c.Runtimes[handler]; {
	case filepath.IsAbs(name):
		program, err := typeurl.MarshalAny(&options.Options{BinaryName: name})
		return containers.RuntimeInfo{Name: defaultRuntime, Options: program}, err
	case ok:
		return containers.RuntimeInfo{Name: name}, nil
	case handler == "runc" && r.c.ShimPath != "" && !leased:
		return containers.RuntimeInfo{Name: r.c.ShimPath}, nil
	case handler == "runc":
		return containers.RuntimeInfo{Name: defaultRuntime}, nil
	}
	return containers.RuntimeInfo{}, fmt.Errorf("runtime class handler %q: %w: this machine does not have it: name it in the agent's --runtimes", handler, container.ErrInvalid)
}

// plain tells whether runc itself is what runs a container.
func plain(runtime containers.RuntimeInfo) bool {
	return filepath.Base(runtime.Name) == container.Shim || runtime.Name == defaultRuntime && (runtime.Options == nil || runtime.Options.GetTypeUrl() == "")
}
