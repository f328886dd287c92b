package poddir

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/logs"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Used is how many bytes of the disk a pod's volumes and logs take. What is
// mounted there does not count: an image, a part of a volume, or of the machine.
func (d *Dir) Used(ctx context.Context, uid types.UID) (pod.Files, error) {
	f := pod.Files{Volumes: map[string]int64{}, Logs: map[string]int64{}}
	dirs, err := logs.Of(d.logs, string(uid))
	errs := []error{err, walk(ctx, filepath.Join(d.pods, string(uid)), func(path []string, size int64) {
		if f.All += size; len(path) > 2 && path[0] == "volumes" { // volumes/PLUGIN/NAME
			f.Volumes[path[2]] += size
		}
	})}
	for _, dir := range dirs {
		errs = append(errs, walk(ctx, dir, func(path []string, size int64) {
			f.All += size
			f.Logs[path[0]] += size
		}))
	}
	return f, errors.Join(errs...)
}

// walk tells of all that is below dir, by the first parts of its path; of a file that
// has several names once. What cannot be looked at hides nothing else.
func walk(ctx context.Context, dir string, found func(path []string, size int64)) error {
	top, err := stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var failed error
	linked := map[uint64]bool{}
	err = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		var is unix.Statx_t
		if err == nil {
			is, err = stat(path)
		}
		switch {
		case errors.Is(err, fs.ErrNotExist): // it goes while it is looked at
		case err != nil:
			failed = err
		case is.Mnt_id != top.Mnt_id && e.IsDir():
			return fs.SkipDir
		case is.Mnt_id == top.Mnt_id && !linked[is.Ino]:
			if is.Nlink > 1 && !e.IsDir() {
				linked[is.Ino] = true
			}
			found(strings.SplitN(strings.TrimPrefix(path[len(dir):], "/"), "/", 4), int64(is.Blocks)*512)
		}
		return ctx.Err()
	})
	return errors.Join(err, failed)
}

// stat also says which mount a file is on: the device may be the same.
func stat(path string) (is unix.Statx_t, err error) {
	err = unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW|unix.AT_NO_AUTOMOUNT, unix.STATX_BLOCKS|unix.STATX_INO|unix.STATX_NLINK|unix.STATX_MNT_ID, &is)
	return is, err
}
