// Package hostfs measures and reserves disk space, in which Linux's file systems differ.
package hostfs

import (
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

const (
	zfsMagic = 0x2fc12fc1

	// Reserve allocates at most maxPieces pieces, whose size is a multiple of pieceUnit.
	maxPieces = 8192
	pieceUnit = 1 << 20
)

// Space returns the available and the total bytes of the file system of dir.
func Space(dir string) (available, total int64, err error) {
	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return 0, 0, &fs.PathError{Op: "stat", Path: dir, Err: err}
	}
	available = int64(stat.Bavail) * stat.Bsize
	if uint32(stat.Type) == unix.BTRFS_SUPER_MAGIC {
		available = max(available-uncommittedBytes(dir), 0)
	}
	return available, int64(stat.Blocks) * stat.Bsize, nil
}

// Reserve allocates the holes in the first size bytes of f. It returns [errors.ErrUnsupported] if the file system
// cannot reserve space.
//
// Except on ext4, it allocates in pieces. XFS needs free space for the whole range of a call, including what is already
// allocated. Btrfs frees an extent only as a whole, so a hole that is later punched into a large one returns no space.
func Reserve(f *os.File, size int64) error {
	var stat unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &stat) == nil && stat.Type == zfsMagic { // its fallocate succeeds, but only checks the free space
		return errors.ErrUnsupported
	}
	piece := (size/maxPieces/pieceUnit + 1) * pieceUnit
	if stat.Type == unix.EXT4_SUPER_MAGIC {
		piece = size
	}
	for offset := int64(0); offset < size; {
		switch err := unix.Fallocate(int(f.Fd()), 0, offset, min(piece, size-offset)); {
		case err == nil:
			offset += piece
		case !errors.Is(err, unix.EINTR):
			return err
		}
	}
	return nil
}

// IsBtrfs reports whether path is on Btrfs.
func IsBtrfs(path string) bool { return hasType(path, unix.BTRFS_SUPER_MAGIC) }

// IsExt4 reports whether path is on ext4 or one of its predecessors.
func IsExt4(path string) bool { return hasType(path, unix.EXT4_SUPER_MAGIC) }

func hasType(path string, magic uint32) bool {
	var stat unix.Statfs_t
	return unix.Statfs(path, &stat) == nil && uint32(stat.Type) == magic
}
