package volume

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// unmountAndRemove unmounts everything below dir and deletes it. It deletes no file while any mount remains, because a mount
// may expose the host's files.
func unmountAndRemove(dir string) error {
	if prune(dir, 2) { // the levels are PLUGIN/VOLUME
		return nil
	}
	for {
		mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
		if err != nil {
			return err
		}
		if len(mounts) == 0 {
			return os.RemoveAll(dir)
		}
		for _, m := range slices.Backward(mounts) {
			err := unix.Unmount(m.Mountpoint, unix.UMOUNT_NOFOLLOW)
			if errors.Is(err, unix.EBUSY) {
				err = unix.Unmount(m.Mountpoint, unix.UMOUNT_NOFOLLOW|unix.MNT_DETACH)
			}
			if err != nil {
				return fmt.Errorf("unmount %s: %w", m.Mountpoint, err)
			}
		}
	}
}

// prune removes empty directories and mount points down to depth, and reports whether dir is gone. That suffices
// for most pods, and avoids reading the mount table, which grows with the number of pods. It deletes no file and
// enters no mount: rmdir(2) reports EBUSY before ENOTEMPTY.
func prune(dir string, depth int) bool {
	err := unix.Rmdir(dir)
	switch {
	case errors.Is(err, unix.EBUSY): // a mount point
		if unix.Unmount(dir, unix.UMOUNT_NOFOLLOW) == nil {
			err = unix.Rmdir(dir)
		}
	case errors.Is(err, unix.ENOTEMPTY) && depth > 0:
		entries, _ := os.ReadDir(dir) // after an error, Rmdir fails
		for _, e := range entries {
			prune(filepath.Join(dir, e.Name()), depth-1)
		}
		err = unix.Rmdir(dir)
	}
	return err == nil || errors.Is(err, unix.ENOENT)
}
