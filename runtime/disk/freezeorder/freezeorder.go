// Package freezeorder keeps a hypervisor's snapshot from deadlocking the host.
//
// qemu-guest-agent freezes file systems in the reverse order of the mount table. Freezing a
// loop-mounted volume writes to its image file, so it blocks forever if the file system that holds
// the image is already frozen. That happens when a bind mount of the outer file system, such as a
// subPath, comes after the volume in the table.
//
// Any process can create such a bind mount, so the fix is to list the volume again after it. The extra
// entry is a bind mount of the volume's lost+found directory onto itself, which pods cannot see and
// which is detached together with the volume.
package freezeorder

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

const (
	loopMajor = 7
	markerDir = "lost+found"
	// minInterval limits how often the mount table is read while many pods start.
	minInterval = 20 * time.Millisecond
)

// Keep restores the order of the volumes that are mounted at dir/ID/root after each change of the
// mount table, until ctx ends.
func Keep(ctx context.Context, dir string, log *slog.Logger) error {
	// Not an os.File: Go's own poller would consume the change notifications.
	table, err := unix.Open("/proc/self/mountinfo", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open the mount table: %w", err)
	}
	defer unix.Close(table)
	// Closing this pipe wakes the poll below when ctx ends.
	var done [2]int
	if err := unix.Pipe2(done[:], unix.O_CLOEXEC); err != nil {
		return fmt.Errorf("create a pipe: %w", err)
	}
	defer unix.Close(done[0])
	context.AfterFunc(ctx, func() { unix.Close(done[1]) })
	for failing := false; ctx.Err() == nil; time.Sleep(minInterval) {
		err := restoreOrder(dir)
		if err != nil && !failing {
			log.Warn("cannot reorder the mount table; a VM snapshot that freezes file systems may hang", slog.Any("error", err))
		}
		failing = err != nil
		// The kernel signals a change of the mount table with POLLPRI.
		_, err = unix.Poll([]unix.PollFd{{Fd: int32(table), Events: unix.POLLPRI}, {Fd: int32(done[0]), Events: unix.POLLIN}}, -1)
		if err != nil && !errors.Is(err, unix.EINTR) {
			return fmt.Errorf("watch the mount table: %w", err)
		}
	}
	return nil
}

// restoreOrder re-creates the extra mount of each volume that would be frozen too late, which puts it last in the
// table.
func restoreOrder(dir string) error {
	if volumes, _ := os.ReadDir(dir); len(volumes) == 0 {
		return nil
	}
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return err
	}
	for _, root := range misplaced(mounts, dir) {
		marker := filepath.Join(root, markerDir)
		_ = unix.Unmount(marker, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // the first time there is none
		// The directory is missing if the volume has been unmounted since.
		if failed := unix.Mount(marker, marker, "", unix.MS_BIND, ""); failed != nil && !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, fmt.Errorf("bind %s: %w", marker, failed))
		}
	}
	return err
}

// misplaced returns the mount points of the volumes in dir whose last entry in mounts precedes
// the last entry of the file system that holds their image.
func misplaced(mounts []*mountinfo.Info, dir string) (roots []string) {
	type device struct{ major, minor int }
	devices := map[int]device{}   // by mount ID
	lastIndex := map[device]int{} // the device's last position in mounts
	for i, m := range mounts {
		devices[m.ID] = device{m.Major, m.Minor}
		lastIndex[devices[m.ID]] = i
	}
	for _, m := range mounts {
		isVolume := m.Major == loopMajor && filepath.Dir(filepath.Dir(m.Mountpoint)) == dir
		// The image file is next to the mount point, and so on the parent mount.
		if isVolume && lastIndex[devices[m.ID]] < lastIndex[devices[m.Parent]] {
			roots = append(roots, m.Mountpoint)
		}
	}
	return roots
}
