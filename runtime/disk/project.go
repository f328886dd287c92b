package disk

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/unix"
)

// project is a directory under an XFS or ext4 project quota. The constants and structures are from quotactl(2) and
// ioctl_xfs_fsgetxattr(2).
type project struct {
	root string
	id   uint32
}

const (
	quotaGet          = 0x800007 // Q_GETQUOTA
	quotaSet          = 0x800008 // Q_SETQUOTA
	quotaState        = 0x5808   // Q_XGETQSTATV
	quotaTypeProject  = 2        // PRJQUOTA
	flagQuotaEnforced = 1 << 5   // FS_QUOTA_PDQ_ENFD
	limitsSet         = 1 | 4    // QIF_LIMITS

	ioctlGetAttrs      = 0x801c581f // FS_IOC_FSGETXATTR
	ioctlSetAttrs      = 0x401c5820 // FS_IOC_FSSETXATTR
	flagInheritProject = 0x200      // FS_XFLAG_PROJINHERIT

	// bytesPerInode is as in an image, to which the volume may be moved.
	bytesPerInode = 16 << 10
)

// quota is struct if_dqblk.
type quota struct {
	limitKiB, _, used  uint64
	maxFiles, _, files uint64
	_, _               uint64
	valid              uint32
}

func quotactl(dir string, command uintptr, id uint32, argument unsafe.Pointer) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, _, errno := unix.Syscall6(unix.SYS_QUOTACTL_FD, f.Fd(), command<<8|quotaTypeProject, uintptr(id), uintptr(argument), 0, 0); errno != 0 {
		return fmt.Errorf("quota of project %d in %s: %w", id, dir, errno)
	}
	return nil
}

// freeProject returns an unused project ID, or 0 if the file system of dir does not enforce project quotas.
func freeProject(dir string) uint32 {
	// struct fs_quota_statv
	state := struct {
		version, _ int8
		flags      uint16
		_          [156]byte
	}{version: 1}
	if quotactl(dir, quotaState, 0, unsafe.Pointer(&state)) != nil || state.flags&flagQuotaEnforced == 0 {
		return 0
	}
	for range 100 {
		id := 1<<30 + rand.Uint32N(1<<30) // far above manually assigned IDs
		var q quota
		err := quotactl(dir, quotaGet, id, unsafe.Pointer(&q))
		unused := err == nil && q.limitKiB == 0 && q.files == 0
		if unused || errors.Is(err, unix.ENOENT) {
			return id
		}
	}
	return 0
}

func (p project) create(size int64) error {
	// struct fsxattr
	var attrs struct {
		flags, _, _, project uint32
		_                    [12]byte
	}
	if err := errors.Join(os.Mkdir(p.root, 0o700), ioctl(p.root, ioctlGetAttrs, unsafe.Pointer(&attrs))); err != nil {
		return err
	}
	attrs.flags |= flagInheritProject
	attrs.project = p.id
	return errors.Join(ioctl(p.root, ioctlSetAttrs, unsafe.Pointer(&attrs)), p.grow(size))
}

func (p project) grow(size int64) error {
	q := quota{limitKiB: uint64(size >> 10), maxFiles: uint64(size / bytesPerInode), valid: limitsSet}
	return quotactl(filepath.Dir(p.root), quotaSet, p.id, unsafe.Pointer(&q))
}

func (p project) used() (int64, bool) {
	var q quota
	err := quotactl(p.root, quotaGet, p.id, unsafe.Pointer(&q))
	return int64(q.used), err == nil
}

func (p project) allocated() int64 {
	n, _ := p.used()
	return n
}

func (p project) remove() error {
	_ = p.grow(0) // removes the limits; quotas may have been switched off since
	return nil
}

func (project) mount() error   { return nil }
func (project) unmount() error { return nil }

// The kernel cannot reserve space for a project. Instead, Store.checkFits withholds it from other disks.
func (project) reserve(int64) error { return nil }
func (project) trim() error         { return nil }
