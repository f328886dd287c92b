package hostfs

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"unsafe"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"
)

const (
	ioctlBtrfsInfo    = 0x8400941f // BTRFS_IOC_FS_INFO
	flagNoCopyOnWrite = 0x00800000 // FS_NOCOW_FL, which "chattr +C" sets
)

// CopiesOnWrite reports whether each overwrite in the file at path needs new space, which defeats a reservation.
func CopiesOnWrite(path string) bool {
	if !IsBtrfs(path) {
		return hasType(path, zfsMagic)
	}
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	return err == nil && flags&flagNoCopyOnWrite == 0
}

// DisableCopyOnWrite makes Btrfs overwrite a file in place. path is an empty file, or a directory for new files.
func DisableCopyOnWrite(path string) error {
	if !IsBtrfs(path) || !CopiesOnWrite(path) {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	// Btrfs rejects the flag while the file has a compression flag, which it can inherit, so clear those first.
	for _, flags := range []int{0, flagNoCopyOnWrite} {
		if err := unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, flags); err != nil {
			return &os.PathError{Op: "disable copy-on-write for", Path: path, Err: err}
		}
	}
	return nil
}

// CommitFreedSpace makes the space of deleted data available, which Btrfs otherwise delays for up to 30 seconds.
func CommitFreedSpace(dir string) {
	if !IsBtrfs(dir) {
		return
	}
	if f, err := os.Open(dir); err == nil {
		defer f.Close()
		_ = unix.Syncfs(int(f.Fd())) // it can report the failed writes of other programs
	}
}

// uncommittedBytes returns the space that files have taken on a Btrfs file system since its last commit, or 0 if that
// is unknown. statfs reports this space as free for up to 30 seconds, which is long enough to fill a disk.
func uncommittedBytes(dir string) (total int64) {
	f, err := os.Open(dir)
	if err != nil {
		return 0
	}
	defer f.Close()
	// struct btrfs_ioctl_fs_info_args
	var info struct {
		_, _ uint64
		id   uuid.UUID
		_    [992]byte
	}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), ioctlBtrfsInfo, uintptr(unsafe.Pointer(&info))); errno != 0 {
		return 0
	}
	// Data moves from the second counter to the first, so this order counts nothing twice.
	for _, counter := range []string{"bytes_reserved", "bytes_may_use"} {
		text, _ := os.ReadFile(filepath.Join("/sys/fs/btrfs", info.id.String(), "allocation/data", counter))
		if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil {
			total += n
		}
	}
	return total
}
