package disk

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

const flagNoCopyOnWrite = 0x00800000 // FS_NOCOW_FL, which "chattr +C" sets

// copiesOnWrite reports whether Btrfs needs new space for each overwrite in file, which defeats a reservation.
func copiesOnWrite(file string) bool {
	var stat unix.Statfs_t
	if unix.Statfs(file, &stat) != nil || uint32(stat.Type) != unix.BTRFS_SUPER_MAGIC {
		return false
	}
	var flags uint32
	return ioctl(file, unix.FS_IOC_GETFLAGS, unsafe.Pointer(&flags)) == nil && flags&flagNoCopyOnWrite == 0
}

// disableCopyOnWrite makes Btrfs overwrite a file in place. The file must be empty.
func disableCopyOnWrite(file string) error {
	if !copiesOnWrite(file) {
		return nil
	}
	// Btrfs rejects the flag while the file has a compression flag, which it can inherit, so clear those first.
	for _, flags := range []uint32{0, flagNoCopyOnWrite} {
		if err := ioctl(file, unix.FS_IOC_SETFLAGS, unsafe.Pointer(&flags)); err != nil {
			return err
		}
	}
	return nil
}
