package changes

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	continuity "github.com/containerd/continuity/fs"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/dirwalk"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// Move moves each changed directory of c to its ContainerPath below to. A VOLUME is moved as a whole, because it may
// hold a database. Directories on another file system are copied, which fails with [tree.ErrNoRoom] if they do not fit.
// scratch must be on the file system of to. After a failure or a crash, Move can be called again.
func Move(ctx context.Context, c container.Lasting, to string, scratch tree.Scratch) error {
	staging, staged := filepath.Join(scratch.Dir, "staging"), filepath.Join(scratch.Dir, "staged")
	if !exists(staged) {
		if err := stage(ctx, c, staging, scratch); err != nil {
			return err
		}
		if err := os.Rename(staging, staged); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(to, 0o755); err != nil {
		return err
	}
	for i, dir := range c.Dirs { // a directory precedes those that are mounted inside it
		if from := filepath.Join(staged, strconv.Itoa(i)); exists(from) {
			if err := place(from, to, dir.ContainerPath); err != nil {
				return err
			}
		}
	}
	return nil
}

// stage gives each changed directory of c its index as a name in staging.
func stage(ctx context.Context, c container.Lasting, staging string, scratch tree.Scratch) error {
	resumed := exists(staging)
	if err := os.MkdirAll(staging, 0o700); err != nil {
		return err
	}
	for i, dir := range c.Dirs {
		if resumed {
			dir.Filled = time.Time{} // the move of one VOLUME can have advanced that of the others
		}
		target := filepath.Join(staging, strconv.Itoa(i))
		if exists(target) || !Any(dir, c.MountPoints) {
			continue
		}
		err := os.Rename(dir.HostPath, target)
		if errors.Is(err, unix.EXDEV) {
			err = copyDir(ctx, dir.HostPath, target, scratch)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func copyDir(ctx context.Context, from, to string, scratch tree.Scratch) error {
	partial := to + ".partial"
	if err := os.RemoveAll(partial); err != nil {
		return err
	}
	size, err := copySize(ctx, from)
	if err != nil {
		return err
	}
	if err := scratch.Room(size); err != nil {
		return err
	}
	tidy(from)
	if err := continuity.CopyDir(partial, from, continuity.WithAllowXAttrErrors()); err != nil {
		return errors.Join(err, os.RemoveAll(partial)) // it must not hold a full disk until the next attempt
	}
	copied, err := tree.Open(partial)
	if err != nil {
		return err
	}
	defer copied.Close()
	if err := copied.Sync(); err != nil {
		return err
	}
	if err := os.Rename(partial, to); err != nil {
		return err
	}
	return os.RemoveAll(from)
}

// copySize returns the space that a copy of dir can take. It counts the holes of sparse files, because a copy to another
// file system fills them.
func copySize(ctx context.Context, dir string) (int64, error) {
	const limit = 1 << 61 // prevents an overflow
	var total int64
	err := dirwalk.Unsorted(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		total = min(total+min(info.Size(), limit), limit)
		return ctx.Err()
	})
	if err != nil {
		return 0, err
	}
	usage, err := continuity.DiskUsage(ctx, dir) // whole blocks, which matter for small files
	return max(total, usage.Size), err
}

// place renames from to containerPath below root, or to a new name in root if the container has put a file or a loop of
// symbolic links in the way.
func place(from, root, containerPath string) error {
	tidy(from)
	target, err := vacate(root, containerPath)
	if err != nil {
		target = filepath.Join(root, "volume-"+rand.Text())
	}
	return os.Rename(from, target)
}

// vacate prepares containerPath below root as the target of a rename. The container's symbolic links are resolved within root.
func vacate(root, containerPath string) (target string, err error) {
	if target, err = continuity.RootPath(root, containerPath); err != nil {
		return "", err
	}
	if err := os.RemoveAll(target); err != nil { // the mount point
		return "", err
	}
	return target, os.MkdirAll(filepath.Dir(target), 0o755)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
