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

// Entry is a file of any type. Backups store it: fields may come, none may change.
type Entry struct {
	Path     string // below the root, which is "."
	Mode     uint32 // with the type
	UID, GID uint32
	Size     int64 // of a regular file
	Modified int64 // nanoseconds since 1970
	Device   uint64
	Target   string // of a symbolic link
	SameAs   string // an earlier path of which this is a hard link
	Attrs    map[string]string
	Stamp    Stamp
}

// Stamp changes whenever the content of a file does. The zero value is that of a file
// that was written so lately that it may change unseen.
type Stamp struct {
	Inode   uint64
	Changed int64
}

// Type is one of the constants S_IF….
func (e Entry) Type() uint32 { return e.Mode & unix.S_IFMT }

// HasContent tells a regular file, under the first of its names.
func (e Entry) HasContent() bool { return e.Type() == unix.S_IFREG && e.SameAs == "" }

// Settled tells whether any change from now on shows in its stamp.
func (e Entry) Settled() bool { return e.Stamp != Stamp{} }

// Unchanged tells whether its content is for sure what it was.
func (e Entry) Unchanged(was Entry) bool {
	return e.Settled() && e.Stamp == was.Stamp && e.Size == was.Size
}

// SameKind tells whether one can become the other without being removed.
func (e Entry) SameKind(o Entry) bool {
	return e.Type() == o.Type() && e.Device == o.Device && e.Target == o.Target && e.SameAs == o.SameAs
}

// Like tells whether they differ in nothing but, perhaps, their content.
func (e Entry) Like(o Entry) bool {
	return e.SameKind(o) && e.Mode == o.Mode && e.UID == o.UID && e.GID == o.GID && e.Size == o.Size && e.Modified == o.Modified && maps.Equal(e.Attrs, o.Attrs)
}

// Bytes is the content of them all.
func Bytes(entries []Entry) (n int64) {
	for _, e := range entries {
		if e.HasContent() {
			n += e.Size
		}
	}
	return n
}

// Tree is an open folder.
type Tree struct {
	root    *os.File
	settled int64 // what changed before then has a stamp
}

// Open opens one.
func Open(dir string) (*Tree, error) {
	root, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	return &Tree{root: root}, nil
}

// Close closes it.
func (t *Tree) Close() error { return t.root.Close() }

// Sync returns when all that was written is on the disk.
func (t *Tree) Sync() error { return failed("sync", ".", unix.Syncfs(int(t.root.Fd()))) }

func (t *Tree) open(path string, flags int) (*os.File, error) {
	how := &unix.OpenHow{Flags: uint64(flags | unix.O_CLOEXEC), Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_XDEV}
	for {
		fd, err := unix.Openat2(int(t.root.Fd()), path, how)
		if err == nil {
			return os.NewFile(uintptr(fd), path), nil
		}
		if !errors.Is(err, unix.EINTR) {
			return nil, failed("open", path, err)
		}
	}
}

// File opens a regular file, and nothing that has taken its place: a device is not
// even opened.
func (t *Tree) File(path string, flags int) (*os.File, error) {
	f, err := t.open(path, unix.O_PATH)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	is, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !is.Mode().IsRegular() {
		return nil, failed("open", path, unix.ENOENT)
	}
	fd, err := unix.Open(held(f), flags|unix.O_CLOEXEC|unix.O_NOATIME|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, failed("open", path, err)
	}
	return os.NewFile(uintptr(fd), path), nil
}

// held is a path to what is open.
func held(f *os.File) string { return "/proc/self/fd/" + strconv.Itoa(int(f.Fd())) }

// Vanished tells the errors of a file that is gone, or has become another.
func Vanished(err error) bool {
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP)
}

func failed(op, path string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: path, Err: err}
}
