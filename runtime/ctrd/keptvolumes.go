package ctrd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/troupe-sh/troupe/runtime/container"
)

// KeptVolumes returns the VOLUMEs that a sandbox keeps for the container with the given name.
func (r *Runtime) KeptVolumes(ctx context.Context, sandbox, name string) (kept container.KeptVolumes, _ error) {
	if !validID.MatchString(sandbox) {
		return kept, fmt.Errorf("sandbox %q: %w", sandbox, container.ErrInvalid)
	}
	dir := r.keptVolumesDir(sandbox)
	entries, err := os.ReadDir(dir)
	if err != nil && !os.IsNotExist(err) {
		return kept, err
	}
	if !slices.ContainsFunc(entries, func(e os.DirEntry) bool { return strings.HasPrefix(e.Name(), name+"@") }) {
		return kept, nil
	}
	// Only a record maps the numbered directories to their paths in the container.
	records, err := r.containers.List(r.withNamespace(ctx), fmt.Sprintf("labels.%q==%q,labels.%q==%q", labelSandbox, sandbox, labelName, name))
	if err != nil {
		return kept, fmt.Errorf("list the containers of sandbox %s: %w", sandbox, translateError(err))
	}
	if len(records) == 0 {
		return kept, fmt.Errorf("container %s has VOLUMEs, but is not created at the moment", name)
	}
	latest := slices.MaxFunc(records, func(a, b containers.Container) int { return cmp.Compare(fromRecord(a).Attempt, fromRecord(b).Attempt) })
	var spec specs.Spec
	if err := json.Unmarshal(latest.Spec.GetValue(), &spec); err != nil {
		return kept, fmt.Errorf("read the OCI spec of container %s: %w", latest.ID, err)
	}
	for _, m := range spec.Mounts {
		kept.MountPoints = append(kept.MountPoints, m.Destination)
		if filepath.Dir(filepath.Dir(m.Source)) == dir {
			kept.Volumes = append(kept.Volumes, container.Mount{HostPath: m.Source, ContainerPath: m.Destination})
		}
	}
	kept.Latest, err = r.Container(ctx, latest.ID)
	return kept, err
}
