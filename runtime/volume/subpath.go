package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// bind bind-mounts the subpath sub of root onto at. A container can create symbolic links out of its volume at any
// time, so the kernel resolves sub confined to root, and the result is mounted by its file descriptor.
func bind(root, sub, at string) error {
	fd, err := openBeneath(root, sub)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return bindTo(fd, at)
}

// bindFile is bind for the volumes of [Files]. It creates nothing in root, where a directory would block a file
// that is added later. If sub is missing, at becomes an empty directory.
func bindFile(root, sub, at string) error {
	base, err := unix.Open(root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open %s: %w", root, err)
	}
	defer unix.Close(base)
	fd, err := openConfined(base, sub)
	if errors.Is(err, unix.ENOENT) {
		if err := unmountAndRemove(at); err != nil {
			return err
		}
		return os.MkdirAll(at, 0o755)
	}
	if err != nil {
		return fmt.Errorf("open %s: %w", sub, err)
	}
	defer unix.Close(fd)
	return bindTo(fd, at)
}

// bindTo bind-mounts the open file fd onto at.
func bindTo(fd int, at string) error {
	var want, have unix.Stat_t
	if err := unix.Fstat(fd, &want); err != nil {
		return err
	}
	if err := unix.Lstat(at, &have); err == nil {
		if have.Dev == want.Dev && have.Ino == want.Ino {
			return nil // bound already
		}
		if err := unmountAndRemove(at); err != nil {
			return err
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(at), 0o750); err != nil {
		return err
	}
	var err error
	if want.Mode&unix.S_IFMT == unix.S_IFDIR {
		err = os.Mkdir(at, 0o750)
	} else {
		err = os.WriteFile(at, nil, 0o640)
	}
	if err != nil {
		return err
	}
	if err := unix.Mount(fmt.Sprintf("/proc/self/fd/%d", fd), at, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("bind to %s: %w", at, err)
	}
	// Later unmounts below at must not propagate to the source.
	if err := unix.Mount("", at, "", unix.MS_SLAVE, ""); err != nil {
		return fmt.Errorf("make %s a slave mount: %w", at, err)
	}
	return nil
}

// openBeneath opens sub, confined to root. It creates missing directories with the mode of the directory root.
func openBeneath(root, sub string) (int, error) {
	parent, err := unix.Open(root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("open %s: %w", root, err)
	}
	base := parent
	defer unix.Close(base)
	var st unix.Stat_t
	if err := unix.Fstat(base, &st); err != nil {
		return -1, err
	}
	parts := strings.Split(sub, "/")
	for i, part := range parts {
		path := strings.Join(parts[:i+1], "/")
		fd, err := openConfined(base, path)
		if errors.Is(err, unix.ENOENT) {
			err = unix.Mkdirat(parent, part, 0o700)
			created := err == nil
			if created || errors.Is(err, unix.EEXIST) {
				fd, err = openConfined(base, path)
			}
			if created && err == nil { // through /proc, because fchmod rejects an O_PATH descriptor
				err = unix.Chmod(fmt.Sprintf("/proc/self/fd/%d", fd), st.Mode&0o7777)
			}
		}
		if parent != base {
			unix.Close(parent)
		}
		if err != nil {
			if fd >= 0 {
				unix.Close(fd)
			}
			if errors.Is(err, unix.EXDEV) || errors.Is(err, unix.ELOOP) {
				return -1, fmt.Errorf("%s escapes the volume through a symbolic link: %w", path, err)
			}
			return -1, fmt.Errorf("open %s: %w", path, err)
		}
		parent = fd
	}
	return parent, nil
}

func openConfined(base int, path string) (int, error) {
	for {
		fd, err := unix.Openat2(base, path, &unix.OpenHow{
			Flags:   unix.O_PATH | unix.O_CLOEXEC,
			Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS,
		})
		// EAGAIN: a concurrent rename kept the kernel from ruling out an escape.
		if !errors.Is(err, unix.EAGAIN) && !errors.Is(err, unix.EINTR) {
			return fd, err
		}
	}
}
