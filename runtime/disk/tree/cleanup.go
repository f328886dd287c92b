package tree

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// This file finds and deletes the files that fill a volume. Unlike a scan, it needs no temporary files, so it works
// on a full disk.

const namesPerRead = 32

// Usage is the disk usage of a file, or of a directory with its content.
type Usage struct {
	Path          string // ends with a slash for a directory
	Bytes, Inodes int64
}

// Largest returns at most limit entries of dir, largest first, and the number of the others.
func (t *Tree) Largest(ctx context.Context, dir string, limit int) (largest []Usage, omitted int64, err error) {
	err = t.eachEntry(ctx, dir, func(parent *os.File, file string) error {
		usage, err := t.measure(ctx, parent, file)
		if err != nil {
			return err
		}
		position, _ := slices.BinarySearchFunc(largest, usage, func(a, b Usage) int {
			return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Path, b.Path))
		})
		largest = slices.Insert(largest, position, usage)
		if len(largest) > limit {
			largest = largest[:limit]
			omitted++
		}
		return nil
	})
	return largest, omitted, err
}

func (t *Tree) measure(ctx context.Context, parent *os.File, file string) (Usage, error) {
	var stat unix.Stat_t
	if err := unix.Fstatat(int(parent.Fd()), path.Base(file), &stat, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return Usage{}, pathError("stat", file, err)
	}
	total := Usage{Path: file, Bytes: stat.Blocks * 512, Inodes: 1}
	if stat.Mode&unix.S_IFMT != unix.S_IFDIR {
		total.Bytes /= max(int64(stat.Nlink), 1) // each hard link counts for its share
		return total, nil
	}
	total.Path += "/"
	err := t.eachEntry(ctx, file, func(dir *os.File, child string) error {
		usage, err := t.measure(ctx, dir, child)
		total.Bytes += usage.Bytes
		total.Inodes += usage.Inodes
		return err
	})
	if errors.Is(err, unix.EXDEV) { // a mounted file system takes none of the volume's space
		return total, nil
	}
	return total, err
}

// RemoveMatching removes the file or directory that pattern names. If there is none and the last element has a *, it
// removes the entries that match. It fails if it finds nothing to remove.
func (t *Tree) RemoveMatching(ctx context.Context, pattern string) error {
	if pattern == "." {
		return errors.New("the root directory cannot be deleted: use '*' to delete all files")
	}
	_, notFound := t.Stat(pattern)
	if notFound == nil {
		return t.removeWithinMount(ctx, pattern)
	}
	if !errors.Is(notFound, unix.ENOENT) || !strings.Contains(path.Base(pattern), "*") {
		return notFound
	}
	err := t.eachEntry(ctx, path.Dir(pattern), func(_ *os.File, file string) error {
		if matches, err := path.Match(path.Base(pattern), path.Base(file)); !matches {
			return err
		}
		notFound = nil
		return t.removeWithinMount(ctx, file)
	})
	return cmp.Or(err, notFound)
}

// removeWithinMount removes file recursively. Unlike [Tree.Remove], it fails at a file system that is mounted inside
// the tree, and stops when ctx ends.
func (t *Tree) removeWithinMount(ctx context.Context, file string) error {
	if err := t.withPath("remove", file, unix.Unlink); !errors.Is(err, unix.EISDIR) {
		return err
	}
	err := t.eachEntry(ctx, file, func(_ *os.File, child string) error { return t.removeWithinMount(ctx, child) })
	if err != nil {
		return err
	}
	return t.withPath("remove", file, unix.Rmdir)
}

// eachEntry calls visit with the path of each entry of dir. An entry that vanishes meanwhile is no error.
func (t *Tree) eachEntry(ctx context.Context, dir string, visit func(parent *os.File, file string) error) error {
	parent, err := t.open(dir, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer parent.Close()
	for ctx.Err() == nil {
		names, err := parent.Readdirnames(namesPerRead)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		for _, name := range names {
			if err := visit(parent, path.Join(dir, name)); err != nil && !Vanished(err) {
				return err
			}
		}
	}
	return ctx.Err()
}
