package tree

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// MostFiles is the maximum number of files in a scan.
const MostFiles = 5_000_000

// clockLag exceeds the lag of the kernel's coarse clock for file timestamps.
const clockLag = 25 * time.Millisecond

// Settle makes later scans give a [Stamp], the inode and ctime by which changes are detected, to the files that
// were last changed before this call. It syncs the file system, because a write through a memory mapping updates
// the file's time only if the page was clean.
func (t *Tree) Settle() error {
	time.Sleep(clockLag)
	t.settledBefore = time.Now().Add(-clockLag).UnixNano()
	return t.Sync()
}

// Scan lists all entries, each directory before its contents, which are sorted by name.
func (t *Tree) Scan(ctx context.Context) (*List, error) {
	entries := &List{}
	err := t.Walk(ctx, func(e Entry) error {
		entries.Append(e)
		return nil
	})
	return entries, err
}

// Bytes returns the total size of the files' content.
func (t *Tree) Bytes(ctx context.Context) (n int64, err error) {
	err = t.Walk(ctx, func(e Entry) error {
		if e.HasContent() {
			n += e.Size
		}
		return nil
	})
	return n, err
}

// Walk calls found for each entry, in the order of [Tree.Scan]. It holds only the names in the current directories,
// and one entry for each file with hard links. An error from found stops the walk, unless it satisfies [Vanished].
func (t *Tree) Walk(ctx context.Context, found func(Entry) error) error {
	return t.WalkLive(ctx, found, func(string) {})
}

// WalkLive is like [Tree.Walk], and calls vanished for each path that was listed, but gone when its turn came.
func (t *Tree) WalkLive(ctx context.Context, found func(Entry) error, vanished func(path string)) error {
	s := &scan{Tree: t, found: found, vanished: vanished, firstLink: map[fileID]Packed{}, buffer: make([]byte, attrMax)}
	return s.visit(ctx, t.root, ".", ".")
}

// scan is the state of one call of [Tree.Walk].
type scan struct {
	*Tree
	found     func(Entry) error
	vanished  func(path string)
	visited   int
	firstLink map[fileID]Packed // the first entry of each file with several names
	buffer    []byte
}

// fileID includes the creation time, because a new file can reuse a deleted file's inode during a walk.
type fileID struct {
	inode   uint64
	created int64 // 0 if the file system does not record it
}

func unixNano(t unix.StatxTimestamp) int64 { return time.Unix(t.Sec, int64(t.Nsec)).UnixNano() }

// visit reports the file name in parent, and everything below it. relPath is its path from the tree's root.
func (s *scan) visit(ctx context.Context, parent *os.File, name, relPath string) error {
	if s.visited == MostFiles {
		return fmt.Errorf("the volume exceeds the limit of %d files that can be copied: spread the files over several PVCs", MostFiles)
	}
	e, err := s.readEntry(parent, name, relPath)
	if err != nil {
		return err
	}
	s.visited++
	if err := s.found(e); err != nil {
		return err
	}
	if e.Type() != unix.S_IFDIR {
		return context.Cause(ctx) // nil unless the scan was canceled
	}
	dir, err := s.open(relPath, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOATIME)
	if errors.Is(err, unix.EXDEV) {
		return nil // a nested mount is not part of the volume
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(0)
	if err != nil {
		return err
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) { // a directory that changes while it is read can list a name twice
		child := path.Join(relPath, name)
		if err := s.visit(ctx, dir, name, child); Vanished(err) {
			s.vanished(child)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (s *scan) readEntry(parent *os.File, name, relPath string) (e Entry, err error) {
	var st unix.Statx_t
	if err := unix.Statx(int(parent.Fd()), name, unix.AT_SYMLINK_NOFOLLOW|unix.AT_NO_AUTOMOUNT, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &st); err != nil {
		return e, pathError("stat", relPath, err)
	}
	e = Entry{Path: relPath, Mode: uint32(st.Mode), UID: st.Uid, GID: st.Gid, Modified: unixNano(st.Mtime), Device: unix.Mkdev(st.Rdev_major, st.Rdev_minor)}
	if e.Attrs, err = attrs(fdPath(parent)+"/"+name, s.buffer); err != nil {
		return e, pathError("read the attributes of", relPath, err)
	}
	switch e.Type() {
	case unix.S_IFLNK:
		n, err := unix.Readlinkat(int(parent.Fd()), name, s.buffer)
		if errors.Is(err, unix.EINVAL) { // no longer a symbolic link
			err = unix.ENOENT
		}
		if err != nil {
			return e, pathError("read", relPath, err)
		}
		e.Target = string(s.buffer[:n])
	case unix.S_IFREG:
		e.Size = int64(st.Size)
		if unixNano(st.Ctime) < s.settledBefore {
			e.Stamp = Stamp{st.Ino, unixNano(st.Ctime)}
		}
		id := fileID{st.Ino, unixNano(st.Btime)}
		if first, ok := s.firstLink[id]; ok {
			e = first.Unpack()
			e.SameAs = e.Path
			e.Path = relPath
		} else if st.Nlink > 1 {
			s.firstLink[id] = e.Pack()
		}
	}
	return e, nil
}

// attrMax is the kernel's size limit for an extended attribute, and for the list of their names.
const attrMax = 64 << 10

func attrNames(file string) ([]string, error) {
	n, err := unix.Llistxattr(file, nil) // only queries the size of the list
	if n == 0 || errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	list := make([]byte, attrMax)
	if n, err = unix.Llistxattr(file, list); err != nil {
		return nil, err
	}
	// An SELinux label is specific to the host, so it is not copied.
	return slices.DeleteFunc(strings.Split(string(list[:n]), "\x00"), func(name string) bool { return name == "" || name == "security.selinux" }), nil
}

func attrs(file string, buffer []byte) (map[string]string, error) {
	names, err := attrNames(file)
	if len(names) == 0 {
		return nil, err
	}
	all := map[string]string{}
	for _, name := range names {
		switch n, err := unix.Lgetxattr(file, name, buffer); {
		case err == nil:
			all[name] = string(buffer[:n])
		case !errors.Is(err, unix.ENODATA):
			return nil, err
		}
	}
	return all, nil
}

// Data returns the next range of f, at or after from, that is not a hole, or io.EOF if there is none. As a side
// effect, it waits for a write in progress.
func Data(f *os.File, from int64) (start, end int64, err error) {
	if start, err = f.Seek(from, unix.SEEK_DATA); err == nil {
		end, err = f.Seek(start, unix.SEEK_HOLE)
	}
	if errors.Is(err, unix.ENXIO) {
		err = io.EOF
	}
	return start, end, err
}

// Still checks that f is the inode in e's stamp, because directories may have been swapped since the scan. If it
// is not, the error satisfies [Vanished].
func Still(f *os.File, e Entry) error {
	var st unix.Stat_t
	err := unix.Fstat(int(f.Fd()), &st)
	if err == nil && e.Settled() && st.Ino != e.Stamp.Inode {
		err = unix.ENOENT
	}
	return pathError("read", e.Path, err)
}
