// Package tree reads and writes the files of a volume with all their metadata: owners,
// permissions, timestamps, links, holes and extended attributes. A pod may modify the
// files concurrently, so paths are never resolved through a symbolic link or outside
// the root.
package tree

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// Entry is a file of any type. Backups store it, so fields can be added, but not changed.
type Entry struct {
	Path     string // below the root, which is "."
	Mode     uint32 // includes the file type
	UID, GID uint32
	Size     int64 // of a regular file
	Modified int64 // nanoseconds since 1970
	Device   uint64
	Target   string // of a symbolic link
	SameAs   string // an earlier path of which this is a hard link
	Attrs    map[string]string
	Stamp    Stamp
}

// Stamp changes whenever a file's content does. It is zero for a file that was written so recently that a further
// change might not be detected.
type Stamp struct {
	Inode   uint64
	Changed int64 // ctime in Unix nanoseconds
}

// Type returns the file type, such as unix.S_IFREG.
func (e Entry) Type() uint32 { return e.Mode & unix.S_IFMT }

// HasContent reports whether e is a regular file, and not a hard link to an earlier entry.
func (e Entry) HasContent() bool { return e.Type() == unix.S_IFREG && e.SameAs == "" }

// Settled reports whether e has a stamp, so that any later change is detected.
func (e Entry) Settled() bool { return e.Stamp != Stamp{} }

// Unchanged reports whether the content is certain to be the same as in was.
func (e Entry) Unchanged(was Entry) bool {
	return e.Settled() && e.Stamp == was.Stamp && e.Size == was.Size
}

// SameKind reports whether e can be updated to o without re-creating the file.
func (e Entry) SameKind(o Entry) bool {
	return e.Type() == o.Type() && e.Device == o.Device && e.Target == o.Target && e.SameAs == o.SameAs
}

// Like reports whether e and o have the same metadata. Their content may differ.
func (e Entry) Like(o Entry) bool {
	return e.SameKind(o) && e.Mode == o.Mode && e.UID == o.UID && e.GID == o.GID && e.Size == o.Size && e.Modified == o.Modified && maps.Equal(e.Attrs, o.Attrs)
}

// Tree is an open directory tree.
type Tree struct {
	root          *os.File
	settledBefore int64 // Unix nanoseconds; files last changed before this get a stamp
	selection     Selection
	crossesMounts bool
}

// Open opens the tree whose root is dir.
func Open(dir string) (*Tree, error) {
	root, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	return &Tree{root: root}, nil
}

// Close closes the root directory.
func (t *Tree) Close() error { return t.root.Close() }

// Sync flushes the tree's file system to disk.
func (t *Tree) Sync() error { return pathError("sync", ".", unix.Syncfs(int(t.root.Fd()))) }

func (t *Tree) open(path string, flags int) (*os.File, error) {
	// Without O_NOFOLLOW, fs.protected_symlinks can make a final link fail with EACCES, which is not [Vanished].
	flags |= unix.O_NOFOLLOW | unix.O_CLOEXEC
	how := &unix.OpenHow{Flags: uint64(flags), Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_XDEV}
	if t.crossesMounts {
		how.Resolve &^= unix.RESOLVE_NO_XDEV
	}
	for {
		fd, err := unix.Openat2(int(t.root.Fd()), path, how)
		if err == nil {
			return os.NewFile(uintptr(fd), path), nil
		}
		if !errors.Is(err, unix.EINTR) {
			return nil, pathError("open", path, err)
		}
	}
}

// File opens a regular file. It checks the type first, so it never opens a device that has replaced the file.
func (t *Tree) File(path string, flags int) (*os.File, error) {
	f, err := t.open(path, unix.O_PATH)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, pathError("open", path, unix.ENOENT)
	}
	fd, err := unix.Open(fdPath(f), flags|unix.O_CLOEXEC|unix.O_NOATIME|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, pathError("open", path, err)
	}
	return os.NewFile(uintptr(fd), path), nil
}

// fdPath returns the /proc path of an open file.
func fdPath(f *os.File) string { return "/proc/self/fd/" + strconv.Itoa(int(f.Fd())) }

// Vanished reports whether err means that a file was deleted or replaced.
func Vanished(err error) bool {
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP)
}

func pathError(op, path string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: path, Err: err}
}
