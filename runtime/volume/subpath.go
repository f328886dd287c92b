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

// binding is a bind mount of the subpath sub of root onto at. A container can create symbolic links out of its volume
// at any time, so the kernel resolves sub confined to root, and the result is mounted by its file descriptor.
type binding struct {
	root, sub, at string

	// keepRoot makes at an empty directory if sub is missing. Creating sub in a volume of [Files] would block a key
	// that is added later.
	keepRoot  bool
	hostLinks bool // a symbolic link may be absolute or pass outside root, if its target is inside
	shared    bool // mounts below at propagate to root
}

// bind creates the mount, or replaces it if sub has become another file.
func (b binding) bind() error {
	from, err := b.resolve()
	if err != nil {
		return err
	}
	defer from.close()
	return b.attach(from)
}

// source is the resolved subpath of a binding.
type source struct {
	missing bool // only with keepRoot; no other field is then set
	fd      int
	isDir   bool
	bound   bool // it is mounted already
}

func (s source) close() {
	if !s.missing {
		unix.Close(s.fd)
	}
}

// resolve is the part of bind that accesses the volume. It blocks for as long as a file server does not respond.
func (b binding) resolve() (source, error) {
	fd, err := b.open()
	if b.keepRoot && errors.Is(err, unix.ENOENT) {
		return source{missing: true}, nil
	}
	if err != nil {
		return source{}, err
	}
	var want, have unix.Stat_t
	if err := unix.Fstat(fd, &want); err != nil {
		unix.Close(fd)
		return source{}, err
	}
	// Lstat also fails for a mount that must be replaced, such as a stale NFS handle.
	bound := unix.Lstat(b.at, &have) == nil && have.Dev == want.Dev && have.Ino == want.Ino
	return source{fd: fd, isDir: want.Mode&unix.S_IFMT == unix.S_IFDIR, bound: bound}, nil
}

// attach is the part of bind that changes the mount point.
func (b binding) attach(from source) error {
	if from.missing {
		if err := unbind(b.at); err != nil {
			return err
		}
		return os.MkdirAll(b.at, 0o755)
	}
	if err := bindTo(from, b.at); err != nil || b.shared {
		return err
	}
	// Later unmounts below at must not propagate to the source.
	if err := unix.Mount("", b.at, "", unix.MS_SLAVE, ""); err != nil {
		return fmt.Errorf("make %s a slave mount: %w", b.at, err)
	}
	return nil
}

// detach unmounts at, without affecting the mounts in its source. A failure shows when at is removed.
func detach(at string) {
	if unix.Mount("", at, "", unix.MS_SLAVE|unix.MS_REC, "") == nil && unix.Unmount(at, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) == nil {
		detach(at) // mounts can be stacked
	}
}

// unbind removes a mount point. It cannot delete a volume's files.
func unbind(at string) error {
	detach(at)
	if err := os.Remove(at); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// bindTo bind-mounts from onto at.
func bindTo(from source, at string) error {
	if from.bound {
		return nil
	}
	if err := unbind(at); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(at), 0o750); err != nil {
		return err
	}
	var err error
	if from.isDir {
		err = os.Mkdir(at, 0o750)
	} else {
		err = os.WriteFile(at, nil, 0o640)
	}
	if err != nil {
		return err
	}
	if err := unix.Mount(fmt.Sprintf("/proc/self/fd/%d", from.fd), at, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("bind to %s: %w", at, err)
	}
	return nil
}

// open opens sub, confined to root. It creates missing directories with the mode of the directory root.
func (b binding) open() (int, error) {
	parent, err := unix.Open(b.root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("open %s: %w", b.root, err)
	}
	base := parent
	defer unix.Close(base)
	var st unix.Stat_t
	if err := unix.Fstat(base, &st); err != nil {
		return -1, err
	}
	path := ""
	for part := range strings.SplitSeq(b.sub, "/") {
		path = filepath.Join(path, part)
		fd, err := openConfined(base, path)
		if b.hostLinks && errors.Is(err, unix.EXDEV) {
			path = withoutLinks(b.root, path)
			fd, err = openConfined(base, path)
		}
		if errors.Is(err, unix.ENOENT) && !b.keepRoot {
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

// withoutLinks resolves path, which is relative to root, as the host sees it. If that fails or ends outside root, it
// returns path. The links can change at any time, so the result must still be opened with openConfined.
func withoutLinks(root, path string) string {
	realRoot, rootErr := filepath.EvalSymlinks(root)
	target, targetErr := filepath.EvalSymlinks(filepath.Join(root, path))
	direct, err := filepath.Rel(realRoot, target)
	if errors.Join(rootErr, targetErr, err) != nil || !filepath.IsLocal(direct) {
		return path
	}
	return direct
}

// maxLinks is Linux's limit for a chain of symbolic links.
const maxLinks = 40

// openConfined opens path below the directory base, and fails with EXDEV if it escapes. It follows a final symbolic
// link itself: with fs.protected_symlinks, the kernel refuses that for another user's link in a sticky directory.
func openConfined(base int, path string) (int, error) {
	buffer := make([]byte, unix.PathMax)
	for range maxLinks + 1 {
		fd, err := openNoFollow(base, path)
		if err != nil {
			return -1, err
		}
		n, err := unix.Readlinkat(fd, "", buffer)
		if errors.Is(err, unix.ENOENT) { // fd is not a link
			return fd, nil
		}
		unix.Close(fd)
		if err != nil {
			return -1, err
		}
		target := string(buffer[:n])
		if filepath.IsAbs(target) {
			return -1, unix.EXDEV
		}
		if strings.HasSuffix(target, "/") { // a final slash would override O_NOFOLLOW
			target += "."
		}
		dir, _ := filepath.Split(path)
		path = dir + target // not cleaned, because ".." can follow a link
	}
	return -1, unix.ELOOP
}

// openNoFollow is like openConfined, but opens a final symbolic link instead of its target.
func openNoFollow(base int, path string) (int, error) {
	for {
		fd, err := unix.Openat2(base, path, &unix.OpenHow{
			Flags:   unix.O_PATH | unix.O_NOFOLLOW | unix.O_CLOEXEC,
			Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS,
		})
		// EAGAIN: a concurrent rename kept the kernel from ruling out an escape.
		if !errors.Is(err, unix.EAGAIN) && !errors.Is(err, unix.EINTR) {
			return fd, err
		}
	}
}
