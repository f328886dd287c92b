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

// remove unmounts everything below dir and removes it. Nothing is removed as
// long as anything is mounted there: it may be the machine's own.
func remove(dir string) error {
	if prune(dir, 2) { // plugin and volume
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

// prune removes empty directories and mount points down to a depth, and tells whether dir
// is gone. Most pods have nothing else, and the table of mounts is as long as there are pods.
// It removes no file, and enters no mount: rmdir(2) tells of one before it looks at what is in it.
func prune(dir string, depth int) bool {
	err := unix.Rmdir(dir)
	switch {
	case errors.Is(err, unix.EBUSY) && unix.Unmount(dir, unix.UMOUNT_NOFOLLOW) == nil:
		err = unix.Rmdir(dir)
	case errors.Is(err, unix.ENOTEMPTY) && depth > 0:
		entries, _ := os.ReadDir(dir) // what it has not seen stays
		for _, e := range entries {
			prune(filepath.Join(dir, e.Name()), depth-1)
		}
		err = unix.Rmdir(dir)
	}
	return err == nil || errors.Is(err, unix.ENOENT)
}
