package hostrestore

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// directory is an open directory, which stays the same if a pod replaces a part of its path.
type directory struct {
	tree.Selection
	fd int
}

const directoryFlags = unix.O_RDONLY | unix.O_DIRECTORY | unix.O_CLOEXEC

// makeBase opens the directory at relative below base, and creates it if it is missing.
func makeBase(base, relative string) (directory, error) {
	if err := os.MkdirAll(base, 0o755); err != nil {
		return directory{}, err
	}
	fd, err := unix.Open(base, directoryFlags, 0)
	if err != nil {
		return directory{}, fmt.Errorf("open %s: %w", base, err)
	}
	d := directory{tree.Selection{Base: base, Path: "."}, fd}
	defer d.close()
	return d.make(relative, nil)
}

func (d directory) close() { _ = unix.Close(d.fd) } // nothing was written through it

func (d directory) sync() error { return d.explain("sync", ".", unix.Fsync(d.fd)) }

// at returns a path to the entry name of d.
func (d directory) at(name string) string { return fmt.Sprintf("/proc/self/fd/%d/%s", d.fd, name) }

// explain names an entry by its path on the host.
func (d directory) explain(operation, name string, err error) error {
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		return fmt.Errorf("%s %s: %w", operation, filepath.Join(d.Root(), name), errno)
	}
	return err
}

func (d directory) open(relative string) (directory, error) {
	fd, err := unix.Openat2(d.fd, relative, &unix.OpenHow{Flags: directoryFlags, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS})
	if errors.Is(err, unix.ELOOP) {
		return directory{}, fmt.Errorf("%s is a symbolic link, which a restore does not follow: remove it", filepath.Join(d.Root(), relative))
	}
	return directory{tree.Selection{Base: d.Base, Path: path.Join(d.Path, relative)}, fd}, d.explain("open", relative, err)
}

// make is like open, and creates the missing directories. If model is set, they get the owners and modes of those below it.
func (d directory) make(relative string, model *directory) (directory, error) {
	walked := "."
	current, err := d.open(".")
	for name := range strings.SplitSeq(relative, "/") {
		if err != nil {
			break
		}
		parent := current
		walked = path.Join(walked, name)
		created := unix.Mkdirat(parent.fd, name, 0o755)
		if created != nil && !errors.Is(created, unix.EEXIST) {
			err = parent.explain("create", name, created)
		} else if current, err = parent.open(name); err == nil && created == nil && model != nil {
			err = current.takeAfter(*model, walked)
		}
		parent.close()
	}
	return current, err
}

// takeAfter gives d the owner and mode of the directory at relative below model. It closes d after an error.
func (d directory) takeAfter(model directory, relative string) error {
	source, err := model.open(relative)
	if err == nil {
		defer source.close()
		err = d.takeOwnerAndMode(source)
	}
	if err != nil {
		d.close()
	}
	return err
}

func (d directory) takeOwnerAndMode(source directory) error {
	var st unix.Stat_t
	if err := unix.Fstat(source.fd, &st); err != nil {
		return source.explain("stat", ".", err)
	}
	err := errors.Join(unix.Fchown(d.fd, int(st.Uid), int(st.Gid)), unix.Fchmod(d.fd, st.Mode&^unix.S_IFMT))
	return d.explain("set the owner and mode of", ".", err)
}

func (d directory) lacks(name string) bool {
	_, err := os.Lstat(d.at(name))
	return err != nil
}

func (d directory) hasEmptyDirectory(name string) bool {
	child, err := d.open(name)
	if err != nil {
		return false
	}
	f := os.NewFile(uintptr(child.fd), name)
	defer f.Close()
	_, err = f.Readdirnames(1)
	return errors.Is(err, io.EOF)
}

func (d directory) hasMountPoint(name string) bool {
	fd, err := unix.Openat2(d.fd, name, &unix.OpenHow{Flags: directoryFlags, Resolve: unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_XDEV})
	if err == nil {
		_ = unix.Close(fd) // it was only opened
	}
	return errors.Is(err, unix.EXDEV)
}

// move renames an entry. A directory replaces only an empty directory.
func move(from directory, name string, to directory, newName string) error {
	if err := unix.Renameat(from.fd, name, to.fd, newName); err != nil {
		return fmt.Errorf("rename %s to %s: %w", filepath.Join(from.Root(), name), filepath.Join(to.Root(), newName), err)
	}
	return nil
}

// sameContent reports whether name is the same symbolic link, or a regular file with the same bytes, in a and b.
func sameContent(a, b directory, name string) bool {
	first := a.fingerprint(name)
	return first != nil && bytes.Equal(first, b.fingerprint(name))
}

// fingerprint returns nil for a file of another type, and after an error.
func (d directory) fingerprint(name string) []byte {
	if target, err := os.Readlink(d.at(name)); err == nil {
		return []byte("link to " + target)
	}
	t, err := tree.Open(d.at("."))
	if err != nil {
		return nil
	}
	defer t.Close()
	f, err := t.File(name, os.O_RDONLY)
	if err != nil {
		return nil
	}
	defer f.Close()
	hash := sha256.New()
	if _, err := io.Copy(hash, f); err != nil {
		return nil
	}
	return hash.Sum(nil)
}
