package ctrd

import (
	"fmt"
	"path/filepath"

	"github.com/containerd/containerd/api/types/runc/options"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/typeurl/v2"

	"github.com/troupe-sh/troupe/runtime/container"
)

const defaultRuntime = "io.containerd.runc.v2"

// runtimeOf is what runs the containers of a RuntimeClass with that handler; "": of none.
func (r *Runtime) runtimeOf(handler string) (containers.RuntimeInfo, error) {
	if handler == "" {
		handler = "runc"
	}
	switch name, ok := r.c.Runtimes[handler]; {
	case filepath.IsAbs(name):
		program, err := typeurl.MarshalAny(&options.Options{BinaryName: name})
		return containers.RuntimeInfo{Name: defaultRuntime, Options: program}, err
	case ok:
		return containers.RuntimeInfo{Name: name}, nil
	case handler == "runc":
		return containers.RuntimeInfo{Name: defaultRuntime}, nil
	}
	return containers.RuntimeInfo{}, fmt.Errorf("runtime class handler %q: %w: this machine does not have it: name it in the agent's --runtimes", handler, container.ErrInvalid)
}
