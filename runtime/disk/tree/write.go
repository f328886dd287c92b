package tree

import (
	"bytes"
	"errors"
	"os"
	"path"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/volumetar"
)

// withPath calls f with a path to file whose parent was resolved without symbolic links. file itself may be a
// link.
func (t *Tree) withPath(op, file string, f func(path string) error) error {
	if !filepath.IsLocal(file) || path.Clean(file) != file {
		return pathError(op, file, unix.EINVAL)
	}
	dir, err := t.open(path.Dir(file), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer dir.Close()
	return pathError(op, file, f(fdPath(dir)+"/"+path.Base(file)))
}

// Remove removes file recursively, if it exists.
func (t *Tree) Remove(file string) error {
	if err := t.withPath("remove", file, os.RemoveAll); !Vanished(err) {
		return err
	}
	return nil
}

// Make creates the file for e, empty and accessible only to root, unless it exists.
func (t *Tree) Make(e Entry) error {
	err := t.withPath("make", e.Path, func(file string) error {
		switch {
		case e.SameAs != "":
			return t.withPath("link to", e.SameAs, func(first string) error { return unix.Link(first, file) })
		case e.Type() == unix.S_IFDIR:
			return unix.Mkdir(file, 0o700)
		case e.Type() == unix.S_IFLNK:
			return unix.Symlink(e.Target, file)
		}
		return unix.Mknod(file, e.Type()|0o600, int(e.Device))
	})
	if errors.Is(err, unix.EEXIST) {
		return nil
	}
	return err
}

// Finish sets a file's owner, mode, extended attributes and modification time. Call it after the last write to the
// file or directory, and only on trees that no pod uses.
func (t *Tree) Finish(e Entry) error {
	return t.withPath("finish", e.Path, func(file string) error {
		var st unix.Stat_t
		if err := unix.Lstat(file, &st); err != nil {
			return err
		}
		if st.Mode&unix.S_IFMT != e.Type() {
			return unix.EEXIST // chmod would follow a link
		}
		if err := unix.Lchown(file, int(e.UID), int(e.GID)); err != nil { // first, because chown clears setuid bits and capabilities
			return err
		}
		if err := setAttrs(file, e.Attrs); err != nil {
			return err
		}
		if e.Type() != unix.S_IFLNK {
			if err := unix.Chmod(file, e.Mode&^unix.S_IFMT); err != nil {
				return err
			}
		}
		return setModified(file, e.Modified)
	})
}

// SetModified sets a file's modification time, in nanoseconds since 1970.
func (t *Tree) SetModified(file string, modified int64) error {
	return t.withPath("set the time of", file, func(file string) error { return setModified(file, modified) })
}

func setModified(file string, modified int64) error {
	times := []unix.Timespec{{Nsec: unix.UTIME_OMIT}, unix.NsecToTimespec(modified)} // leaves the access time unchanged
	return unix.UtimesNanoAt(unix.AT_FDCWD, file, times, unix.AT_SYMLINK_NOFOLLOW)
}

// Stat returns the mode and the modification time of a file. It does not follow a symbolic link.
func (t *Tree) Stat(file string) (Entry, error) {
	var st unix.Stat_t
	err := t.withPath("stat", file, func(file string) error { return unix.Lstat(file, &st) })
	return Entry{Path: file, Mode: st.Mode, Modified: st.Mtim.Nano()}, err
}

func setAttrs(file string, want map[string]string) error {
	names, err := attrNames(file)
	for _, name := range names {
		if _, ok := want[name]; !ok {
			err = errors.Join(err, unix.Lremovexattr(file, name))
		}
	}
	for name, value := range want {
		if !slices.Contains(hostAttrs, name) { // a backup from an earlier release can have them
			err = errors.Join(err, unix.Lsetxattr(file, name, []byte(value), 0))
		}
	}
	return err
}

// page is the smallest hole.
const page = 4096

var zeros [page]byte

// WriteSparse writes data into a hole of f and skips pages of zeros, so that a copy needs no more space than its
// source.
func WriteSparse(f *os.File, data []byte, offset int64) error {
	return volumetar.WriteSparse(f, data, offset)
}

// Flush starts the writeback of f, which shortens a later [Tree.Sync].
func Flush(f *os.File) { _ = unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE) }

// Dense reports whether data is not empty and has no page of zeros, so that [WriteSparse] writes all of it.
func Dense(data []byte) bool {
	for part := range slices.Chunk(data, page) {
		if bytes.Equal(part, zeros[:len(part)]) {
			return false
		}
	}
	return len(data) > 0
}
