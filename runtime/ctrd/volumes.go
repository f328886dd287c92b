package ctrd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Each VOLUME of an image becomes a directory in the container's stateDir, and is removed with it. It starts
// with the image's files at that path, and is writable even if the rootfs is not.

// keptVolumesDir replaces the stateDir for [container.Spec.KeepVolumes]. It has a directory for each container name
// and image, because another image can have other VOLUMEs. "troupe compose up" can look for this path in a mount table.
func (r *Runtime) keptVolumesDir(sandbox string) string {
	return filepath.Join(r.config.DataDir, "pods", sandbox, "kept-volumes")
}

// volumePaths normalizes and sorts an image's VOLUMEs.
func volumePaths(declared map[string]struct{}) []string {
	paths := map[string]bool{}
	for name := range declared {
		paths[path.Join("/", name)] = true // image builders also accept relative paths
	}
	delete(paths, "/") // needs no mount
	return slices.Sorted(maps.Keys(paths))
}

// declaredVolumes returns the mounts for the image's VOLUMEs, except at the paths in taken, where another
// mount takes precedence.
func (in *specInput) declaredVolumes(taken map[string]bool) []container.Mount {
	var all []container.Mount
	for i, at := range slices.DeleteFunc(volumePaths(in.image.Volumes), func(at string) bool { return taken[at] }) {
		all = append(all, container.Mount{HostPath: filepath.Join(in.volumesDir, strconv.Itoa(i)), ContainerPath: at})
	}
	return all
}

// fillVolumes creates and populates the VOLUME directories among mounts, unless they exist. The rootfs
// snapshot must exist.
func (r *Runtime) fillVolumes(ctx context.Context, in *specInput, mounts []specs.Mount) error {
	tempDir := in.volumesDir + ".new" // renamed when complete, so that a crash leaves no partial volume
	hostDirs := map[string]string{}   // container path → host directory
	for _, m := range mounts {
		if strings.HasPrefix(m.Source, in.volumesDir+"/") {
			hostDirs[m.Destination] = filepath.Join(tempDir, filepath.Base(m.Source))
		}
	}
	if len(hostDirs) == 0 {
		return nil
	}
	if _, err := os.Lstat(in.volumesDir); !errors.Is(err, fs.ErrNotExist) {
		return err // keep existing volumes, which may have been written to
	}
	if err := os.RemoveAll(tempDir); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(tempDir), 0o755); err != nil {
		return err
	}
	// The mode keeps the host's users from reaching the image's binaries.
	if err := os.Mkdir(tempDir, 0o700); err != nil {
		return err
	}
	root, err := r.snapshots.Mounts(ctx, r.layerOf(in.ID))
	if err != nil {
		return translateError(err)
	}
	err = mount.WithReadonlyTempMount(ctx, root, func(root string) error {
		for _, containerPath := range slices.Sorted(maps.Keys(hostDirs)) {
			if err := in.fill(root, containerPath, hostDirs[containerPath]); err != nil {
				return fmt.Errorf("%s: %w", containerPath, err)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	// The directory's mtime tells the image's files from those that the container changes; see describeLasting.
	if err := os.Chtimes(tempDir, time.Time{}, time.Now()); err != nil {
		return err
	}
	return os.Rename(tempDir, in.volumesDir)
}

// fill copies a directory of the image. If the image lacks it, fill creates an empty one for the container's
// user.
func (in *specInput) fill(root, containerPath, to string) error {
	if found, err := copyImageDir(root, containerPath, to); found || err != nil {
		return err
	}
	if err := os.Mkdir(to, 0o755); err != nil {
		return err
	}
	return os.Chown(to, int(in.user.UID), int(in.user.GID))
}
