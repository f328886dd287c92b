package disk

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
	"unsafe"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/hostfs"
)

// image is the backend that stores a disk as an ext4 file system in file, loop-mounted at root.
type image struct {
	file, root string
	thin       bool
}

const (
	blockSize = persistent.BlockSize

	// A thin image of at least smallJournalFrom bytes gets a journal of smallJournalMiB. The default grows with the
	// image's size, up to 1 GiB, and never returns its space.
	smallJournalFrom = 1 << 30
	smallJournalMiB  = 16

	ioctlResize = 0x40086610 // EXT4_IOC_RESIZE_FS
	ioctlTrim   = 0xc0185879 // FITRIM
)

func (i image) create(size int64) error {
	if err := errors.Join(os.WriteFile(i.file, nil, 0o600), hostfs.DisableCopyOnWrite(i.file), os.Truncate(i.file, size)); err != nil {
		return err
	}
	// A new file reads as zeros, so nothing has to be cleared. "-T default" avoids the layout for tiny file systems,
	// which would not suit the volume after an expansion.
	args := []string{"-q", "-F", "-T", "default", "-b", strconv.Itoa(blockSize), "-I", "256", "-m", "0"}
	journalInit := "lazy_journal_init=1"
	if i.thin {
		journalInit = "lazy_journal_init=0" // allocates the journal, so that commits need no space on the host
		if size >= smallJournalFrom {
			args = append(args, "-J", fmt.Sprint("size=", smallJournalMiB))
		}
	}
	return runE2fsprogs(nil, "mkfs.ext4", append(args, "-E", "nodiscard,lazy_itable_init=1,"+journalInit, i.file)...)
}

// runE2fsprogs runs a program of e2fsprogs. The program inherits lock, so the lock is held even if the agent dies.
func runE2fsprogs(lock *os.File, program string, args ...string) error {
	for _, name := range []string{program, "/usr/sbin/" + program, "/sbin/" + program} {
		if path, err := exec.LookPath(name); err == nil {
			c := exec.Command(path, args...)
			c.ExtraFiles, c.SysProcAttr = []*os.File{lock}, &syscall.SysProcAttr{Setsid: true}
			if out, err := c.CombinedOutput(); err != nil {
				return fmt.Errorf("%s: %w: %s", program, err, bytes.TrimSpace(out))
			}
			return nil
		}
	}
	return fmt.Errorf("%s not found: install e2fsprogs", program)
}

func (i image) mounted() bool {
	mounted, err := mountinfo.Mounted(i.root)
	return mounted && err == nil
}

func (i image) mount() error {
	if i.mounted() {
		return nil
	}
	if err := os.MkdirAll(i.root, 0o700); err != nil {
		return err
	}
	device, err := attachLoop(i.file)
	if err != nil {
		return fmt.Errorf("attach a loop device for %s: %w", i.file, err)
	}
	defer device.Close() // the device detaches itself after the last unmount
	if err := unix.Mount(device.Name(), i.root, "ext4", unix.MS_NODEV, i.mountOptions()); err != nil {
		return fmt.Errorf("mount %s: %w: check \"dmesg\" for the cause; \"e2fsck %s\" may repair the file system", i.file, err, i.file)
	}
	return nil
}

func (i image) mountOptions() string {
	// Zeroing the inode tables would punch holes into reserved space, and so would discarding.
	options := "noinit_itable,errors=remount-ro"
	if i.thin {
		options += ",discard"
	} else {
		options += ",nodiscard" // a remount would keep the option of an image that has been thin
	}
	if i.mayLackSpace() {
		// By default, ext4 keeps running after a full host has failed a write, and leaves the blocks marked as unwritten.
		// A repeated write to them is then lost, although its fsync succeeds. nodioread_nolock avoids that mark, and
		// data_err=abort stops the file system, so that a remount discards what only the page cache has.
		options += ",nodioread_nolock,data_err=abort"
	}
	return options
}

// mayLackSpace reports whether a full host can fail a write. Only ext4's reservations are certain: elsewhere, a snapshot
// or a reflink can defeat one unnoticed.
func (i image) mayLackSpace() bool {
	info, err := os.Stat(i.file)
	return err != nil || !hostfs.IsExt4(i.file) || !i.isReserved(info.Size())
}

// updateMountOptions applies the options to a file system that an earlier release may have mounted.
func (i image) updateMountOptions() error {
	return os.NewSyscallError("remount", unix.Mount("", i.root, "", unix.MS_REMOUNT|unix.MS_NODEV, i.mountOptions()))
}

// lockDetached locks the file once its loop device has detached, which happens shortly after the last unmount. It
// returns errMounted after the timeout.
func (i image) lockDetached(timeout time.Duration) (*os.File, error) {
	lock, err := os.Open(i.file)
	if err != nil {
		return nil, err
	}
	for began := time.Now(); unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > timeout {
			return nil, errors.Join(errMounted, lock.Close())
		}
	}
	return lock, nil
}

func (i image) unmount() error {
	if i.mounted() {
		if err := unix.Unmount(i.root, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
			return fmt.Errorf("unmount %s: %w", i.root, err)
		}
	}
	// Removing the mount point also detaches the mount's copies in other mount namespaces.
	if err := os.Remove(i.root); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// grow enlarges the file and its file system. It returns errMounted if that must wait for an unmount.
func (i image) grow(size int64) error {
	if info, err := os.Stat(i.file); err != nil || info.Size() < size {
		if err := os.Truncate(i.file, size); err != nil {
			return err
		}
	}
	if i.mounted() {
		return i.growMounted(size)
	}
	lock, err := i.lockDetached(5 * time.Second)
	if err != nil {
		return err
	}
	defer lock.Close()
	check := func() error {
		var exit *exec.ExitError
		if err := runE2fsprogs(lock, "e2fsck", "-f", "-p", i.file); err != nil && (!errors.As(err, &exit) || exit.ExitCode() != 1) { // 1: errors were corrected
			return fmt.Errorf("%w: %w", errDamaged, err)
		}
		return nil
	}
	if err := check(); err != nil {
		return err
	}
	if err := runE2fsprogs(lock, "resize2fs", i.file); err != nil {
		return errors.Join(err, check())
	}
	return nil
}

func (i image) growMounted(size int64) error {
	device, err := attachLoop(i.file)
	if err != nil {
		return err
	}
	defer device.Close()
	if err := unix.IoctlSetInt(int(device.Fd()), unix.LOOP_SET_CAPACITY, 0); err != nil {
		return fmt.Errorf("grow %s: %w", device.Name(), err)
	}
	blocks := uint64(size / blockSize)
	if err := ioctl(i.root, ioctlResize, unsafe.Pointer(&blocks)); !errors.Is(err, unix.EPERM) { // an online resize needs CAP_SYS_RESOURCE
		return err
	}
	return errMounted
}

// statfs returns the statistics of the image's file system. The image is mounted if root is on another file system
// than its parent.
func (i image) statfs() (stat unix.Statfs_t, mounted bool) {
	var parent unix.Statfs_t
	if unix.Statfs(i.root, &stat) != nil || unix.Statfs(filepath.Dir(i.root), &parent) != nil || stat.Fsid == parent.Fsid {
		return unix.Statfs_t{}, false
	}
	return stat, true
}

func (i image) used() (int64, bool) {
	stat, mounted := i.statfs()
	return int64(stat.Blocks-stat.Bfree) * stat.Bsize, mounted
}

func (i image) allocated() int64 {
	var stat unix.Stat_t
	_ = unix.Stat(i.file, &stat) // a missing file counts as 0
	return stat.Blocks * 512     // stat(2) counts 512-byte blocks
}

func (i image) reserve(size int64) error {
	f, err := os.OpenFile(i.file, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := hostfs.Reserve(f, size); err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf("reserve space for %s: %w", i.file, err)
	}
	return nil
}

func (i image) trim() error {
	defer hostfs.CommitFreedSpace(filepath.Dir(i.file))
	all := struct{ start, length, least uint64 }{length: math.MaxUint64}
	if err := ioctl(i.root, ioctlTrim, unsafe.Pointer(&all)); !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	return nil
}

func (i image) remove() error { return i.unmount() }

// ioctl performs an ioctl on a file or a directory.
func ioctl(path string, request uintptr, argument unsafe.Pointer) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(argument)); errno != 0 {
		return &fs.PathError{Op: fmt.Sprintf("ioctl %#x on", request), Path: path, Err: errno}
	}
	return nil
}
