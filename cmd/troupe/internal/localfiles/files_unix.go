//go:build unix

package localfiles

import (
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/volumetar"
)

// The Unix versions of the file operations that import a directory into a volume and export it.

const (
	// readFlags are safe for a file that has been replaced by a link or a pipe.
	readFlags     = os.O_RDONLY | unix.O_NOFOLLOW | unix.O_NONBLOCK
	timesAreExact = true // a different modification time means that the file changed after the scan
)

// statOf extracts the Unix metadata. Blocks has units of 512 bytes, and excludes a sparse file's holes.
func statOf(info fs.FileInfo) stat {
	s, onDisk := info.Sys().(*syscall.Stat_t)
	if !onDisk {
		return stat{stored: info.Size()}
	}
	return stat{inode: inode{uint64(s.Dev), s.Ino}, uid: s.Uid, gid: s.Gid, linked: s.Nlink > 1, stored: min(s.Size, s.Blocks*512)}
}

func makeFIFO(name string) error { return unix.Mkfifo(name, 0o600) }

func setModified(name string, e volumetar.Entry) error {
	t := unix.NsecToTimespec(e.Modified.UnixNano())
	return unix.UtimesNanoAt(unix.AT_FDCWD, name, []unix.Timespec{t, t}, unix.AT_SYMLINK_NOFOLLOW)
}
