package ctrd

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/troupe-sh/troupe/runtime/container"
)

// EphemeralMounts returns the directories whose files are lost with a container or its pod: its image's VOLUMEs, and with
// overlayfs its writable layer.
func (r *Runtime) EphemeralMounts(ctx context.Context, id string) (all []container.Mount, err error) {
	ctx = r.withNamespace(ctx)
	c, err := r.containers.Get(ctx, id)
	if err != nil {
		return nil, fmt.Errorf("container %s: %w", id, translateError(err))
	}
	var spec specs.Spec
	if err := json.Unmarshal(c.Spec.GetValue(), &spec); err != nil {
		return nil, fmt.Errorf("read the OCI spec of container %s: %w", id, err)
	}
	sandbox := c.Labels[labelSandbox]
	for _, m := range spec.Mounts {
		if dir := filepath.Dir(m.Source); dir == r.stateDir(sandbox, id).volumes() || filepath.Dir(dir) == r.keptVolumesDir(sandbox) {
			all = append(all, container.Mount{HostPath: m.Source, ContainerPath: m.Destination})
		}
	}
	root, err := r.snapshots.Mounts(ctx, r.layerOf(id))
	if err != nil {
		return all, fmt.Errorf("find the writable layer of container %s: %w", id, translateError(err))
	}
	if upper, ok := upperDir(root); ok {
		all = append(all, container.Mount{HostPath: upper, ContainerPath: "/"})
	}
	return all, nil
}

// upperDir returns the upper layer of a snapshot's mounts, if they use overlayfs.
func upperDir(root []mount.Mount) (string, bool) {
	for _, m := range root {
		for _, option := range m.Options {
			if upper, ok := strings.CutPrefix(option, "upperdir="); ok {
				return upper, true
			}
		}
	}
	return "", false
}
