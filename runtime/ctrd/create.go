package ctrd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"github.com/containerd/typeurl/v2"

	"github.com/troupe-sh/troupe/runtime/container"
)

// plan holds the inputs for creating a container.
type plan struct {
	specInput
	dir     stateDir
	from    *image
	mounted []string // IDs of the images that it mounts
	runtime containers.RuntimeInfo
	root    []mount.Mount // set by createRootfs
}

// Create implements [container.Runtime].
func (r *Runtime) Create(ctx context.Context, s container.Spec) error {
	if err := r.create(r.withNamespace(ctx), s); err != nil {
		return fmt.Errorf("create container %s: %w", s.ID, err)
	}
	return nil
}

func (r *Runtime) create(ctx context.Context, s container.Spec) error {
	p, err := r.plan(ctx, s)
	if err != nil {
		return err
	}
	oci, err := p.oci()
	if err != nil {
		return err
	}
	mounts := oci.Mounts
	if p.hostRoot != 0 {
		if oci.Mounts, err = r.redirectBinds(p, mounts); err != nil {
			return err
		}
	}
	spec, err := typeurl.MarshalAny(oci)
	if err != nil {
		return err
	}
	record := containers.Container{
		ID: s.ID, Image: p.from.names[0], Spec: spec, Snapshotter: r.snapshotter, SnapshotKey: s.ID,
		Runtime: p.runtime,
		Labels:  p.labels(),
	}
	if oci.Linux.MountLabel != "" {
		record.Labels[labelMountLabel] = oci.Linux.MountLabel
	}
	defer r.starts.acquire(ctx, forContainer)()
	if err := r.createRecordAndRootfs(ctx, p, record); err != nil {
		return err
	}
	if k := r.remember(record); p.root != nil {
		k.root.Store(&p.root)
	}
	if err := r.fillVolumes(ctx, &p.specInput, mounts); err != nil {
		return fmt.Errorf("volumes of image %s: %w", s.Image, err)
	}
	return r.relabel(p, oci.Linux.MountLabel)
}

// plan finds everything that a container needs, and prepares its files.
func (r *Runtime) plan(ctx context.Context, s container.Spec) (*plan, error) {
	if !validID.MatchString(s.ID) || len(s.ID) > 76 {
		return nil, fmt.Errorf("ID %q: %w: at most 76 letters, digits, and single '.', '_', '-' between them", s.ID, container.ErrInvalid)
	}
	box, ready, err := r.sandboxes.Spec(s.Sandbox)
	if errors.Is(err, container.ErrNotFound) || err == nil && !ready {
		return nil, fmt.Errorf("sandbox %s: %w", s.Sandbox, container.ErrNotReady)
	}
	if err != nil {
		return nil, err
	}
	img, err := r.images.find(ctx, s.Image)
	if err != nil {
		return nil, err
	}
	who, err := r.images.user(ctx, img, s.Security)
	if err != nil {
		return nil, err
	}
	runtime, hostRoot, err := r.runtimeFor(box, s.Lease)
	if err != nil {
		return nil, err
	}
	if r.c.Devices != nil {
		if s, err = r.c.Devices.Equip(ctx, s); err != nil {
			return nil, err
		}
	}
	dir := r.stateDir(s.Sandbox, s.ID)
	if err := os.MkdirAll(string(dir), 0o755); err != nil {
		return nil, err
	}
	p := &plan{dir: dir, from: img, runtime: runtime, specInput: specInput{
		Spec: s, box: box, paths: r.sandboxes.Paths(box), image: img.config, user: who, oomFloor: r.oomFloor, cdiDirs: r.c.CDIDirs,
		group: r.groups.join(s.Sandbox, s.ID), blank: r.blankLink(), profiles: filepath.Join(r.c.DataDir, "seccomp"), volumes: dir.volumes(),
		appArmor: r.appArmor, seLinux: hostLabels, hostRoot: hostRoot, rlimits: r.rlimits(),
	}}
	if p.mounted, err = r.mountImages(ctx, &p.specInput, dir.images()); err != nil {
		return nil, err
	}
	if s.TerminationMessagePath != "" {
		p.message = dir.message()
		if err := touch(p.message, 0o666); err != nil {
			return nil, err
		}
	}
	switch {
	case box.SharePID:
		p.pidNS, err = r.initNS(ctx, box.ID)
	case s.Target != "" && !box.HostPID:
		p.pidNS, err = r.targetNS(ctx, s)
	}
	if err != nil {
		return nil, err
	}
	if want := s.Resources.OOMScoreAdj; want < r.oomFloor {
		r.c.Log.Debug("the host does not allow the requested OOM score adjustment of a container", "container", s.ID, "wanted", want, "set", r.oomFloor)
	}
	return p, nil
}

// createRecordAndRootfs creates the container record and its snapshot concurrently. labelKeep protects the
// snapshot from garbage collection until the record exists.
func (r *Runtime) createRecordAndRootfs(ctx context.Context, p *plan, record containers.Container) error {
	root := make(chan error, 1)
	old := false // the snapshot already existed
	go func() {
		var err error
		old, err = r.createRootfs(ctx, p)
		root <- err
	}()
	_, err := r.containers.Create(ctx, record)
	made := err == nil
	if made {
		err = errors.Join(p.dir.clear(), r.removeIO(ctx, p.ID))
	} else if errdefs.IsAlreadyExists(err) {
		err = nil
	}
	rootErr := <-root
	if rootErr == nil && made && old { // left by a container whose record was never written or was removed externally
		if rootErr = r.snapshots.Remove(ctx, p.ID); rootErr == nil {
			_, rootErr = r.createRootfs(ctx, p)
		}
	}
	if rootErr != nil {
		return fmt.Errorf("root file system of image %s: %w", p.Image, translateError(rootErr))
	}
	if err != nil {
		return translateError(err)
	}
	return nil
}

// createRootfs creates the container's snapshot, unpacking the image if needed. It reports whether the
// snapshot already existed.
func (r *Runtime) createRootfs(ctx context.Context, p *plan) (old bool, err error) {
	p.root, err = r.images.withUnpacked(ctx, p.from, func() ([]mount.Mount, error) {
		return r.snapshots.Prepare(ctx, p.ID, p.from.chain, snapshots.WithLabels(map[string]string{
			labelRoot: "true", labelKeep: "true",
		}))
	})
	if errdefs.IsAlreadyExists(err) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	return false, openRoot(p.root)
}

// openRoot lets every user of a container read its root directory. overlayfs takes the mode of
// that directory from the upper layer, which containerd creates under its own umask.
func openRoot(root []mount.Mount) error {
	for _, m := range root {
		for _, option := range m.Options {
			if upper, ok := strings.CutPrefix(option, "upperdir="); ok {
				return os.Chmod(upper, 0o755)
			}
		}
	}
	return nil
}
