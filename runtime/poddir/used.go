package poddir

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/dirwalk"
	"github.com/troupe-sh/troupe/runtime/logs"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Used returns the disk usage of a pod's volumes and logs. It excludes mounts, such as images, subPaths and host
// paths.
func (d *Dir) Used(ctx context.Context, uid types.UID) (pod.Files, error) {
	usage := pod.Files{Volumes: map[string]int64{}, Logs: map[string]int64{}}
	logDirs, err := logs.Of(d.logsDir, string(uid))
	errs := []error{err}
	countPodFile := func(path []string, size int64) {
		usage.All += size
		usage.Inodes++
		if len(path) > 2 && path[0] == "volumes" { // volumes/PLUGIN/NAME
			usage.Volumes[path[2]] += size
		}
	}
	countLogFile := func(path []string, size int64) {
		usage.All += size
		usage.Inodes++
		usage.Logs[path[0]] += size // CONTAINER/ATTEMPT.log
	}
	errs = append(errs, walk(ctx, filepath.Join(d.podsDir, string(uid)), countPodFile))
	for _, dir := range logDirs {
		errs = append(errs, walk(ctx, dir, countLogFile))
	}
	return usage, errors.Join(errs...)
}

// Measure returns the disk usage of a directory, without the mounts below it.
func Measure(ctx context.Context, dir string) (bytes, inodes int64, err error) {
	err = walk(ctx, dir, func(_ []string, size int64) {
		bytes += size
		inodes++
	})
	return bytes, inodes, err
}

// walk calls found for each file below dir on the same mount, with its path split into at most four parts. A file
// with hard links counts once. An unreadable entry does not stop the walk.
func walk(ctx context.Context, dir string, found func(path []string, size int64)) error {
	top, err := stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var entryErr error
	countedInodes := map[uint64]bool{}
	err = dirwalk.Unsorted(dir, func(path string, e fs.DirEntry, err error) error {
		var info unix.Statx_t
		if err == nil {
			info, err = stat(path)
		}
		switch {
		case errors.Is(err, fs.ErrNotExist): // deleted during the walk
		case err != nil:
			entryErr = err
		case info.Mnt_id != top.Mnt_id && e.IsDir():
			return fs.SkipDir
		case info.Mnt_id == top.Mnt_id && !countedInodes[info.Ino]:
			if info.Nlink > 1 && !e.IsDir() {
				countedInodes[info.Ino] = true
			}
			const blockSize = 512 // statx's unit on every file system
			relative := strings.TrimPrefix(path[len(dir):], "/")
			found(strings.SplitN(relative, "/", 4), int64(info.Blocks)*blockSize)
		}
		return ctx.Err()
	})
	return errors.Join(err, entryErr)
}

// stat includes the mount ID, because a bind mount can have the same device as its parent.
func stat(path string) (info unix.Statx_t, err error) {
	err = unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW|unix.AT_NO_AUTOMOUNT, unix.STATX_BLOCKS|unix.STATX_INO|unix.STATX_NLINK|unix.STATX_MNT_ID, &info)
	return info, err
}
