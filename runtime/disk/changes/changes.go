// Package changes finds and moves the files that a stopped container has changed.
package changes

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/dirwalk"
	"github.com/troupe-sh/troupe/runtime/container"
)

var errFound = errors.New("found a changed file")

// Any reports whether a container has written a file or a symbolic link in dir. Deletions, directories, sockets and the
// empty files at mountPoints hold no data, and do not count. A directory that cannot be read counts as changed.
func Any(dir container.WritableDir, mountPoints []string) bool {
	return dirwalk.Unsorted(dir.HostPath, func(file string, e fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err != nil || !holdsData(e) {
			return err
		}
		var stat unix.Stat_t
		if err := unix.Lstat(file, &stat); err != nil {
			return err
		}
		// Only the base names are compared, because a mount point's path can lead through symbolic links.
		isMountPoint := stat.Size == 0 && slices.ContainsFunc(mountPoints, func(p string) bool { return path.Base(p) == e.Name() })
		if isMountPoint || !time.Unix(stat.Ctim.Unix()).After(dir.Filled) {
			return nil
		}
		return errFound
	}) != nil
}

func holdsData(e fs.DirEntry) bool { return e.Type().IsRegular() || e.Type() == fs.ModeSymlink }

// tidy removes what has no meaning outside the container's mounts: devices, which include the whiteouts of overlayfs,
// the attributes of overlayfs, and the files of which it has copied only the metadata. A failure leaves these behind.
func tidy(dir string) {
	_ = dirwalk.Unsorted(dir, func(file string, e fs.DirEntry, err error) error {
		if err != nil {
			return nil
		}
		if e.Type()&fs.ModeDevice != 0 {
			_ = os.Remove(file)
			return nil
		}
		for _, name := range overlayAttributes(file) {
			if strings.HasSuffix(name, ".metacopy") && e.Type().IsRegular() {
				_ = os.Remove(file)
			}
			_ = unix.Lremovexattr(file, name)
		}
		return nil
	})
}

func overlayAttributes(file string) []string {
	list := make([]byte, 1024)
	n, err := unix.Llistxattr(file, list)
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(strings.Split(string(list[:n]), "\x00"), func(name string) bool {
		return !strings.HasPrefix(name, "trusted.overlay.") && !strings.HasPrefix(name, "user.overlay.")
	})
}
