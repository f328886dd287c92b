package disk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// attachLoop opens the loop device of file, and creates it if there is none. A second device would let the file system
// be mounted twice, which corrupts it. To prevent that across processes, the device holds a lock on the file.
func attachLoop(file string) (*os.File, error) {
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	for began := time.Now(); time.Since(began) < 30*time.Second; time.Sleep(10 * time.Millisecond) {
		switch err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); {
		case err == nil:
			if device, err := newLoop(f); !errors.Is(err, unix.EBUSY) && !errors.Is(err, unix.ENXIO) { // otherwise another process took the device first
				return device, err
			}
		case !errors.Is(err, unix.EWOULDBLOCK):
			return nil, err
		default:
			if device := findLoop(f); device != nil { // otherwise the device is being detached
				return device, nil
			}
		}
	}
	return nil, errors.New("another program, such as a running resize2fs, holds a lock on the file")
}

// newLoop attaches f to a free loop device, which detaches itself when its last user closes it.
func newLoop(f *os.File) (*os.File, error) {
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("%w: run \"modprobe loop\", or put the data directory on a file system with prjquota", err)
	}
	defer control.Close()
	n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return nil, err
	}
	device, err := openBlockDevice(fmt.Sprintf("loop%d", n), os.O_RDWR)
	if err != nil {
		return nil, err
	}
	if err := unix.IoctlLoopConfigure(int(device.Fd()), &unix.LoopConfig{Fd: uint32(f.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}); err != nil {
		return nil, errors.Join(err, device.Close())
	}
	_ = unix.IoctlSetInt(int(device.Fd()), unix.LOOP_SET_DIRECT_IO, 1) // without direct I/O, pages are cached twice
	return device, nil
}

// findLoop opens the loop device that f backs, or returns nil. It compares inodes, because a device's backing path
// belongs to the mount namespace that attached it.
func findLoop(f *os.File) *os.File {
	var backing unix.Stat_t
	if unix.Fstat(int(f.Fd()), &backing) != nil {
		return nil
	}
	inUse, _ := filepath.Glob("/sys/block/loop*/loop") // fails only for a bad pattern
	for _, sysPath := range inUse {
		name := filepath.Base(filepath.Dir(sysPath)) // such as loop0
		device, err := openBlockDevice(name, os.O_RDONLY)
		if err != nil {
			continue
		}
		if status, err := unix.IoctlLoopGetStatus64(int(device.Fd())); err == nil && status.Inode == backing.Ino && status.Device == backing.Dev {
			return device
		}
		_ = device.Close()
	}
	return nil
}

// openBlockDevice opens /dev/name, and creates that file if it is missing. A container's /dev has
// only the devices that existed when the container started.
func openBlockDevice(name string, flag int) (*os.File, error) {
	path := "/dev/" + name
	device, err := os.OpenFile(path, flag, 0)
	if !errors.Is(err, os.ErrNotExist) {
		return device, err
	}
	number, err := os.ReadFile("/sys/block/" + name + "/dev")
	if err != nil {
		return nil, err
	}
	var major, minor uint32
	if _, err := fmt.Sscanf(string(number), "%d:%d", &major, &minor); err != nil {
		return nil, fmt.Errorf("device number of %s: %w", name, err)
	}
	if err := unix.Mknod(path, unix.S_IFBLK|0o600, int(unix.Mkdev(major, minor))); err != nil && !errors.Is(err, unix.EEXIST) {
		return nil, &os.PathError{Op: "mknod", Path: path, Err: err}
	}
	return os.OpenFile(path, flag, 0)
}
