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

	"github.com/containerd/containerd/v2/core/mount"
	continuity "github.com/containerd/continuity/fs"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/troupe-sh/troupe/runtime/container"
)

// What an image declares with VOLUME is a directory of the machine for each
// container, beside its other files and removed with them: it can be written to
// where the root cannot, and holds at first what the image has there.

// declared are the mounts of the image's volumes. taken are the places where
// something else is mounted, which wins.
func (in *specInput) declared(taken map[string]bool) []container.Mount {
	places := map[string]bool{}
	for name := range in.image.Volumes {
		// Builders take relative ones too. The root itself is there already.
		if at := path.Join("/", name); at != "/" && !taken[at] {
			places[at] = true
		}
	}
	var all []container.Mount
	for i, at := range slices.Sorted(maps.Keys(places)) {
		all = append(all, container.Mount{HostPath: filepath.Join(in.volumes, strconv.Itoa(i)), ContainerPath: at})
	}
	return all
}

// fillVolumes makes the directories of the declared volumes that are among a
// container's mounts, once. Its root must be there.
func (r *Runtime) fillVolumes(ctx context.Context, in *specInput, mounts []specs.Mount) error {
	at := map[string]string{} // place in the root → directory
	for _, m := range mounts {
		if strings.HasPrefix(m.Source, in.volumes+"/") {
			at[m.Destination] = filepath.Join(in.volumes+".new", filepath.Base(m.Source))
		}
	}
	if len(at) == 0 {
		return nil
	}
	if _, err := os.Lstat(in.volumes); !errors.Is(err, fs.ErrNotExist) {
		return err // perhaps written to since
	}
	if err := os.RemoveAll(in.volumes + ".new"); err != nil {
		return err
	}
	// Nobody on the machine passes here to an image's programs.
	if err := os.Mkdir(in.volumes+".new", 0o700); err != nil {
		return err
	}
	root, err := r.snapshots.Mounts(ctx, in.ID)
	if err != nil {
		return kind(err)
	}
	err = mount.WithReadonlyTempMount(ctx, root, func(root string) error {
		for _, place := range slices.Sorted(maps.Keys(at)) {
			if err := in.fill(root, place, at[place]); err != nil {
				return fmt.Errorf("%s: %w", place, err)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return os.Rename(in.volumes+".new", in.volumes)
}

// fill copies what an image has at a place. Where it has nothing, the directory
// belongs to who runs.
func (in *specInput) fill(root, place, to string) error {
	from, err := continuity.RootPath(root, place)
	if err != nil {
		return fmt.Errorf("%w: %w", container.ErrInvalid, err)
	}
	switch st, err := os.Lstat(from); {
	case errors.Is(err, fs.ErrNotExist):
		if err := os.Mkdir(to, 0o755); err != nil {
			return err
		}
		return os.Chown(to, int(in.user.UID), int(in.user.GID))
	case err != nil:
		return err
	case !st.IsDir():
		return fmt.Errorf("the path is a file in the image, not a directory: %w", container.ErrInvalid)
	}
	return continuity.CopyDir(to, from, continuity.WithXAttrExclude("security.selinux"))
}
