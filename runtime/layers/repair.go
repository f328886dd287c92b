package layers

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/diff"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/rootfs"
	"github.com/containerd/continuity/sysx"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	"golang.org/x/sys/unix"
)

// Repair unpacks a layer again and restores the files of its snapshot that differ. It
// returns their number. below are the diff IDs of the lower layers. ctx must have a lease.
//
// The snapshot is repaired in place, because containerd cannot replace one that is the
// parent of a container's root.
func Repair(ctx context.Context, s snapshots.Snapshotter, differ diff.Applier, layer rootfs.Layer, below []digest.Digest) (restored int, err error) {
	key := "troupe-repair-" + rand.Text()
	remove := func(key string) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
		defer cancel()
		_ = s.Remove(ctx, key) // otherwise it is collected with the lease
	}
	withLayer := append(slices.Clip(below), layer.Diff.Digest)
	mounts, err := s.View(ctx, key+"-view", identity.ChainID(withLayer).String())
	if err != nil {
		return 0, err
	}
	defer remove(key + "-view")
	committed, err := topDir(mounts)
	if err != nil {
		return 0, err
	}
	if mounts, err = s.Prepare(ctx, key, identity.ChainID(below).String()); err != nil {
		return 0, err
	}
	defer remove(key)
	applied, err := differ.Apply(ctx, layer.Blob, mounts)
	if err != nil {
		return 0, err
	}
	if applied.Digest != layer.Diff.Digest {
		return 0, fmt.Errorf("it unpacks to %s, but the image's configuration specifies %s", applied.Digest, layer.Diff.Digest)
	}
	fresh, err := writableDir(mounts)
	if err != nil {
		return 0, err
	}
	if err := os.MkdirAll(committed, 0o755); err != nil {
		return 0, err
	}
	if restored, err = restoreEntries(fresh, committed); err != nil || restored == 0 {
		return restored, err
	}
	return restored, syncFileSystem(committed)
}

// topDir is the directory of the highest layer of a view.
func topDir(mounts []mount.Mount) (string, error) {
	if len(mounts) == 1 {
		if mounts[0].Type == "bind" {
			return mounts[0].Source, nil
		}
		for _, option := range mounts[0].Options {
			if dirs, ok := strings.CutPrefix(option, "lowerdir="); ok {
				top, _, _ := strings.Cut(dirs, ":")
				return top, nil
			}
		}
	}
	return "", errors.New("the snapshot is not a plain overlay")
}

// restoreEntries makes the contents of the directory damaged equal to those of fresh, from
// which it moves files. It follows no symbolic links.
func restoreEntries(fresh, damaged string) (restored int, err error) {
	names := map[string]bool{}
	for _, dir := range []string{fresh, damaged} {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return 0, err
		}
		for _, e := range entries {
			names[e.Name()] = true
		}
	}
	for name := range names {
		n, err := restore(filepath.Join(fresh, name), filepath.Join(damaged, name))
		restored += n
		if err != nil {
			return restored, err
		}
	}
	return restored, nil
}

// restore makes the path damaged equal to the path fresh, and returns the number of files that it changed.
func restore(fresh, damaged string) (restored int, err error) {
	want, err := describe(fresh)
	if errors.Is(err, fs.ErrNotExist) {
		return 1, os.RemoveAll(damaged)
	}
	if err != nil {
		return 0, err
	}
	have, err := describe(damaged) // a missing or unreadable file is replaced below
	switch {
	case err == nil && have == want && want.isDir():
		return restoreEntries(fresh, damaged)
	case err == nil && have == want:
		return 0, nil
	case have.isDir() && want.isDir(): // kept, because running containers use its other files
		if restored, err = restoreEntries(fresh, damaged); err != nil {
			return restored, err
		}
		return restored + 1, copyAttributes(fresh, damaged, want)
	case have.isDir() || want.isDir():
		if err := os.RemoveAll(damaged); err != nil {
			return 0, err
		}
	}
	return 1, os.Rename(fresh, damaged)
}

// entry is what is compared of a file. Times are not: a directory that a layer does not
// list gets the time of unpacking.
type entry struct {
	mode, uid, gid uint32
	device         uint64
	xattrs         string
	content        string // a regular file's digest, or a link's target
}

func (e entry) isDir() bool { return e.mode&unix.S_IFMT == unix.S_IFDIR }

func describe(path string) (entry, error) {
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err != nil {
		return entry{}, &fs.PathError{Op: "lstat", Path: path, Err: err}
	}
	e := entry{mode: st.Mode, uid: st.Uid, gid: st.Gid, device: st.Rdev}
	names, err := sysx.LListxattr(path)
	if err != nil && !errors.Is(err, unix.ENOTSUP) {
		return e, err
	}
	slices.Sort(names)
	for _, name := range names {
		value, err := sysx.LGetxattr(path, name)
		if err != nil {
			return e, err
		}
		e.xattrs += fmt.Sprintf("%q=%q", name, value)
	}
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFLNK:
		e.content, err = os.Readlink(path)
		return e, err
	case unix.S_IFREG:
		f, err := os.Open(path)
		if err != nil {
			return e, err
		}
		defer f.Close()
		sum, err := digest.FromReader(f)
		e.content = sum.String()
		return e, err
	}
	return e, nil
}

func copyAttributes(from, to string, want entry) error {
	names, err := sysx.LListxattr(from)
	if errors.Is(err, unix.ENOTSUP) {
		err = nil
	}
	for _, name := range names {
		value, getErr := sysx.LGetxattr(from, name)
		if getErr != nil {
			return getErr
		}
		err = errors.Join(err, sysx.LSetxattr(to, name, value, 0))
	}
	return errors.Join(err, os.Lchown(to, int(want.uid), int(want.gid)), unix.Chmod(to, want.mode&^unix.S_IFMT))
}

// syncFileSystem flushes the file system that holds dir: one journal commit for a layer,
// where fsync would need one for each file.
func syncFileSystem(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := unix.Syncfs(int(f.Fd())); err != nil {
		return fmt.Errorf("flush the file system of %s: %w", dir, err)
	}
	return nil
}
