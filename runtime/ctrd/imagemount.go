package ctrd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	continuity "github.com/containerd/continuity/fs"
	"github.com/containerd/errdefs"
	"github.com/moby/sys/mountinfo"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
)

// An image volume is mounted in the container's state directory. Its snapshot keeps the layers even if the
// image is removed.

// labelOwner holds the ID of the container that owns an image volume's snapshot.
const labelOwner = "troupe.sh/owner"

// mountImages mounts the images that a container asks for below dir, puts their
// paths into its mounts, and returns their IDs.
func (r *Runtime) mountImages(ctx context.Context, in *specInput, dir string) ([]string, error) {
	var mounted []string
	in.Mounts = slices.Clone(in.Mounts)
	for i, m := range in.Mounts {
		if m.Image == "" {
			continue
		}
		img, err := r.images.find(ctx, m.Image)
		if err != nil {
			return nil, err
		}
		mountPoint := filepath.Join(dir, digest.Digest(img.ID).Encoded())
		if !slices.Contains(mounted, img.ID) {
			if err := r.mountImage(ctx, in.ID, img, mountPoint); err != nil {
				return nil, fmt.Errorf("mount image %s: %w", m.Image, translateError(err))
			}
			mounted = append(mounted, img.ID)
		}
		// RootPath resolves symbolic links as if mountPoint were the root, so a subPath cannot lead out of the
		// image.
		part, err := continuity.RootPath(mountPoint, m.SubPath)
		if err == nil {
			_, err = os.Lstat(part)
		}
		if err != nil {
			return nil, fmt.Errorf("mount %q of image %s: %w: %w", m.SubPath, m.Image, container.ErrInvalid, err)
		}
		in.Mounts[i].HostPath, in.Mounts[i].ReadOnly = part, true
	}
	return mounted, nil
}

// mountImage mounts a read-only snapshot of an image, and first unpacks the layers if they are missing. A repeated
// call reuses the snapshot and the mount.
func (r *Runtime) mountImage(ctx context.Context, id string, img *image, mountPoint string) error {
	key := imageKey(id, mountPoint)
	mounts, err := r.images.withUnpacked(ctx, img, func() ([]mount.Mount, error) {
		return r.snapshots.View(ctx, key, img.chainID, snapshots.WithLabels(map[string]string{
			labelManagedSnapshot: "true", labelGCRoot: "true", labelOwner: id,
		}))
	})
	created := err == nil
	if errdefs.IsAlreadyExists(err) {
		mounts, err = r.snapshots.Mounts(ctx, key)
	}
	if err != nil {
		return err
	}
	if err := os.MkdirAll(mountPoint, 0o700); err != nil { // keeps the host's users from reaching the image's binaries
		return err
	}
	if created { // any existing mount belongs to a deleted snapshot
		err = mount.UnmountAll(mountPoint, unix.MNT_DETACH)
	} else if mounted, checkErr := mountinfo.Mounted(mountPoint); mounted || checkErr != nil {
		return checkErr
	}
	if err != nil {
		return err
	}
	return mount.All(mounts, mountPoint)
}

func imageKey(id, mountPoint string) string { return id + "-image-" + filepath.Base(mountPoint) }

// removeState removes a container's state directory and image volumes.
func (r *Runtime) removeState(ctx context.Context, sandbox, id string) error {
	dir := r.stateDir(sandbox, id)
	images := dir.images()
	entries, err := os.ReadDir(images)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(entries) > 0 {
		if err := mount.UnmountRecursive(images, unix.MNT_DETACH); err != nil {
			return fmt.Errorf("unmount image volumes: %w", err)
		}
	}
	for _, e := range entries {
		if err := r.snapshots.Remove(ctx, imageKey(id, e.Name())); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("remove image volumes: %w", translateError(err))
		}
	}
	return os.RemoveAll(string(dir))
}
