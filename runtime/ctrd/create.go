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
	dir         stateDir
	storedImage *image
	previous    *containers.Container // the attempt that storedImage is from, if any
	mounted     []string              // IDs of the images that it mounts
	runtime     containers.RuntimeInfo
	rootfs      []mount.Mount // set by createRootfs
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
	mounts := oci.Mounts // with the real sources, which a user namespace replaces by ID-mapped ones
	if p.rootHostUID != 0 {
		if oci.Mounts, err = r.redirectBinds(p, mounts); err != nil {
			return err
		}
	}
	spec, err := typeurl.MarshalAny(oci)
	if err != nil {
		return err
	}
	layer, err := r.claimLayer(ctx, p)
	if err != nil {
		return fmt.Errorf("keep the files of the previous container: %w", err)
	}
	record := containers.Container{
		ID: s.ID, Image: p.storedImage.recordNames[0], Spec: spec, Snapshotter: r.snapshotter, SnapshotKey: layer, // any of the image's names will do
		Runtime:    p.runtime,
		Labels:     p.labels(),
		Extensions: p.extensions(),
	}
	if oci.Linux.MountLabel != "" {
		record.Labels[labelMountLabel] = oci.Linux.MountLabel
	}
	if err := r.fillMounts(ctx, p); err != nil { // a long copy must not hold up the starts of other containers
		return err
	}
	release := r.startLimiter.acquire(ctx, priorityContainer)
	defer release()
	if err := r.createRecordAndRootfs(ctx, p, record); err != nil {
		return err
	}
	cached := r.ensureCached(record)
	if p.rootfs != nil {
		// The first attempt to start the container uses these mounts instead of querying containerd for them.
		cached.rootfs.Store(&p.rootfs)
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
	sandboxSpec, ready, err := r.sandboxes.Spec(s.Sandbox)
	if errors.Is(err, container.ErrNotFound) || err == nil && !ready {
		return nil, fmt.Errorf("sandbox %s: %w", s.Sandbox, container.ErrNotReady)
	}
	if err != nil {
		return nil, err
	}
	img, previous, err := r.inheritedImage(ctx, s)
	if err == nil && img == nil {
		img, err = r.images.find(ctx, s.Image)
	}
	if err != nil {
		return nil, err
	}
	user, err := r.images.user(ctx, img, s.Security)
	if err != nil {
		return nil, err
	}
	runtime, rootHostUID, err := r.runtimeForSandbox(sandboxSpec, s.Lease)
	if err != nil {
		return nil, err
	}
	if err := checkVolumeDevices(s.Devices); err != nil { // before device plugins add theirs
		return nil, err
	}
	if r.config.Devices != nil {
		if s, err = r.config.Devices.Equip(ctx, s); err != nil {
			return nil, err
		}
	}
	dir := r.stateDir(s.Sandbox, s.ID)
	if err := os.MkdirAll(string(dir), 0o755); err != nil {
		return nil, err
	}
	p := &plan{dir: dir, storedImage: img, previous: previous, runtime: runtime, specInput: specInput{
		Spec: s, sandboxSpec: sandboxSpec, paths: r.sandboxes.Paths(sandboxSpec), image: img.config, user: user, oomFloor: r.oomFloor, cdiDirs: r.config.CDIDirs,
		shimGroup: r.shimGroups.join(s.Sandbox, s.ID), blankMountNS: r.blankMountNSPath(), seccompDir: filepath.Join(r.config.DataDir, "seccomp"), volumesDir: dir.volumes(),
		appArmor: r.appArmor, seLinux: hostLabels, rootHostUID: rootHostUID, rlimits: r.rlimits(), ownsDevices: r.config.DeviceOwnership,
	}}
	if s.KeepVolumes {
		p.volumesDir = filepath.Join(r.keptVolumesDir(s.Sandbox), s.Name+"@"+img.ID)
	}
	if p.mounted, err = r.mountImages(ctx, &p.specInput, dir.images()); err != nil {
		return nil, err
	}
	if s.TerminationMessagePath != "" {
		p.messageFile = dir.message()
		if err := touch(p.messageFile, 0o666); err != nil {
			return nil, err
		}
	}
	switch {
	case sandboxSpec.SharePID:
		p.pidNS, err = r.initNS(ctx, sandboxSpec.ID)
	case s.Target != "" && !sandboxSpec.HostPID:
		p.pidNS, err = r.targetNS(ctx, s)
	}
	if err != nil {
		return nil, err
	}
	if want := s.Resources.OOMScoreAdj; want < r.oomFloor {
		r.config.Log.Debug("the host does not allow the requested OOM score adjustment of a container", "container", s.ID, "wanted", want, "set", r.oomFloor)
	}
	return p, nil
}

// createRecordAndRootfs creates the container record and its snapshot concurrently. labelGCRoot protects the
// snapshot from garbage collection until the record exists.
func (r *Runtime) createRecordAndRootfs(ctx context.Context, p *plan, record containers.Container) error {
	root := make(chan error, 1)
	snapshotExisted := false
	go func() {
		var err error
		if record.SnapshotKey == p.ID { // otherwise it has the snapshot of an earlier attempt
			snapshotExisted, err = r.createRootfs(ctx, p)
		}
		root <- err
	}()
	_, err := r.containers.Create(ctx, record)
	recordCreated := err == nil
	if recordCreated {
		err = errors.Join(p.dir.clear(), r.removeIO(ctx, p.ID)) // an earlier container with this ID may have left files
	} else if errdefs.IsAlreadyExists(err) {
		err = nil
	}
	rootErr := <-root
	if rootErr == nil && recordCreated && snapshotExisted { // left by a container whose record was never written or was removed externally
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
func (r *Runtime) createRootfs(ctx context.Context, p *plan) (existed bool, err error) {
	p.rootfs, err = r.images.withUnpacked(ctx, p.storedImage, func() ([]mount.Mount, error) {
		return r.snapshots.Prepare(ctx, p.ID, p.storedImage.chainID, snapshots.WithLabels(map[string]string{
			labelManagedSnapshot: "true", labelGCRoot: "true",
		}))
	})
	if errdefs.IsAlreadyExists(err) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	return false, makeRootReadable(p.rootfs)
}

// makeRootReadable lets every user of a container read its root directory. overlayfs takes the mode of
// that directory from the upper layer, which containerd creates under its own umask.
func makeRootReadable(root []mount.Mount) error {
	for _, m := range root {
		for _, option := range m.Options {
			if upper, ok := strings.CutPrefix(option, "upperdir="); ok {
				return os.Chmod(upper, 0o755)
			}
		}
	}
	return nil
}
