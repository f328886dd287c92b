package volume

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// removalBatch is how many names are held for each directory that is being emptied.
const removalBatch = 256

// unmountAndRemove unmounts everything at or below dir and deletes it. It never enters a mount, which may expose
// the host's files. It does not read the mount table, which grows with the number of pods.
func unmountAndRemove(dir string) error {
	parent, err := unix.Open(filepath.Dir(dir), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(parent)
		err = removeEntry(parent, filepath.Base(dir))
	} else if errors.Is(err, unix.ENOENT) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("remove %s: %w", dir, err)
	}
	return nil
}

// removeEntry removes name, with its mounts and its content, from the open directory parent.
func removeEntry(parent int, name string) error {
	if unlink(parent, name) == nil { // fails for a mount point, and for a directory with content
		return nil
	}
	fd, err := openWithinMount(parent, name)
	for errors.Is(err, unix.EXDEV) { // mounts can be stacked
		if err := unmountEntry(parent, name); err != nil {
			return fmt.Errorf("unmount %q: %w", name, err)
		}
		fd, err = openWithinMount(parent, name)
	}
	if err == nil {
		dir := os.NewFile(uintptr(fd), name)
		err = removeContent(dir)
		dir.Close()
		if err != nil {
			return err
		}
	} else if !errors.Is(err, unix.ENOTDIR) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("open %q: %w", name, err)
	}
	if err := unlink(parent, name); err != nil {
		return fmt.Errorf("delete %q: %w", name, err)
	}
	return nil
}

// removeContent removes as many entries of dir as it can, and returns the first error.
func removeContent(dir *os.File) (first error) {
	fd := int(dir.Fd())
	for {
		names, err := dir.Readdirnames(removalBatch)
		for _, name := range names {
			first = cmp.Or(first, removeEntry(fd, name))
		}
		if errors.Is(err, io.EOF) {
			return first
		}
		if err != nil {
			return cmp.Or(first, err)
		}
	}
}

// unlink deletes a file or an empty directory, if it exists.
func unlink(parent int, name string) error {
	err := unix.Unlinkat(parent, name, 0)
	if errors.Is(err, unix.EISDIR) {
		err = unix.Unlinkat(parent, name, unix.AT_REMOVEDIR)
	}
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}

// openWithinMount opens a directory, and fails with EXDEV for any mount point. Unlike a comparison of device numbers,
// RESOLVE_NO_XDEV (Linux 5.6) also detects a bind mount of the same file system, and calls no hung file server.
func openWithinMount(parent int, name string) (fd int, err error) {
	return unix.Openat2(parent, name, &unix.OpenHow{
		Flags:   unix.O_RDONLY | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_NO_XDEV,
	})
}

// unmountEntry unmounts the topmost mount at name, with the mounts below it.
func unmountEntry(parent int, name string) error {
	path := fmt.Sprintf("/proc/self/fd/%d/%s", parent, name) // umount(2) takes no directory descriptor
	err := unix.Unmount(path, unix.UMOUNT_NOFOLLOW)
	if errors.Is(err, unix.EBUSY) {
		return unix.Unmount(path, unix.UMOUNT_NOFOLLOW|unix.MNT_DETACH)
	}
	return err
}
