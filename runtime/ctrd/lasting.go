package ctrd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/troupe-sh/troupe/runtime/container"
)

// labelLasting marks a container with [container.Spec.KeepVolumes], whose pod's object may be gone when the container
// is removed. Its value is the pod's creation time.
const labelLasting = "troupe.sh/lasting"

func lastingLabel(podCreated time.Time) string { return strconv.FormatInt(podCreated.Unix(), 10) }

// MarkLasting labels the containers that an earlier version has created. podCreated returns false for a container that
// does not last.
func (r *Runtime) MarkLasting(ctx context.Context, podCreated func(container.Container) (time.Time, bool)) error {
	ctx = r.withNamespace(ctx)
	records, err := r.containers.List(ctx)
	for _, record := range records {
		if created, lasts := podCreated(fromRecord(record)); lasts && record.Labels[labelLasting] == "" {
			update := containers.Container{ID: record.ID, Labels: map[string]string{labelLasting: lastingLabel(created)}}
			_, updateErr := r.containers.Update(ctx, update, "labels."+labelLasting)
			err = errors.Join(err, updateErr)
		}
	}
	return translateError(err)
}

// StopLasting kills and unmounts the lasting containers of a sandbox that is about to be removed, and returns them.
// Nothing uses their files afterwards.
func (r *Runtime) StopLasting(ctx context.Context, sandbox string) (all []container.Lasting, _ error) {
	ctx = r.withNamespace(ctx)
	records, err := r.containers.List(ctx, fmt.Sprintf("labels.%q==%q,labels.%q", labelSandbox, sandbox, labelLasting))
	if err != nil {
		return nil, fmt.Errorf("list the containers of sandbox %s: %w", sandbox, translateError(err))
	}
	slices.SortFunc(records, func(a, b containers.Container) int { return cmp.Compare(attemptOf(a), attemptOf(b)) })
	latest := map[string]containers.Container{} // by name
	for _, record := range records {
		if err := r.removeTask(ctx, record.ID, r.ensureCached(record)); err != nil {
			return nil, fmt.Errorf("stop container %s: %w", record.ID, err)
		}
		latest[record.Labels[labelName]] = record
	}
	for _, name := range slices.Sorted(maps.Keys(latest)) {
		lasting, err := r.describeLasting(ctx, latest[name])
		if err != nil {
			return nil, fmt.Errorf("find the files of container %s: %w", name, err)
		}
		all = append(all, lasting)
	}
	return all, nil
}

func (r *Runtime) describeLasting(ctx context.Context, record containers.Container) (container.Lasting, error) {
	podCreated, _ := strconv.ParseInt(record.Labels[labelLasting], 10, 64) // 0 predates every namespace
	l := container.Lasting{Container: fromRecord(record), PodCreated: time.Unix(podCreated, 0).UTC()}
	var spec specs.Spec
	if err := json.Unmarshal(record.Spec.GetValue(), &spec); err != nil {
		return l, err
	}
	layer, err := r.writableLayer(ctx, record)
	if err != nil {
		return l, err
	}
	l.Dirs = layer
	for _, m := range spec.Mounts {
		l.MountPoints = append(l.MountPoints, m.Destination)
		volumes := filepath.Dir(m.Source)
		if filepath.Dir(volumes) != r.keptVolumesDir(l.Sandbox) {
			continue
		}
		dir := container.WritableDir{HostPath: m.Source, ContainerPath: m.Destination}
		if info, err := os.Lstat(volumes); err == nil {
			dir.Filled = info.ModTime()
		}
		l.Dirs = append(l.Dirs, dir)
	}
	slices.SortFunc(l.Dirs, func(a, b container.WritableDir) int { return cmp.Compare(a.ContainerPath, b.ContainerPath) })
	return l, nil
}

// writableLayer returns nothing for a container whose snapshot was never created.
func (r *Runtime) writableLayer(ctx context.Context, record containers.Container) ([]container.WritableDir, error) {
	root, err := r.snapshots.Mounts(ctx, record.SnapshotKey)
	if errdefs.IsNotFound(err) {
		return nil, nil
	} else if err != nil {
		return nil, translateError(err)
	}
	if upper, ok := upperDir(root); ok {
		return []container.WritableDir{{HostPath: upper, ContainerPath: "/"}}, nil
	}
	// The native snapshotter gives each container a copy of the whole image.
	info, err := r.snapshots.Stat(ctx, record.SnapshotKey)
	return []container.WritableDir{{HostPath: root[0].Source, ContainerPath: "/", Filled: info.Created}}, translateError(err)
}
