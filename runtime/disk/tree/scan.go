package tree

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/disk/spill"
)

// MostFiles is the maximum number of files in a scan.
const MostFiles = 5_000_000

var errTooManyFiles = fmt.Errorf("the volume exceeds the limit of %d files that can be copied: spread the files over several PVCs", MostFiles)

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

// Scan lists all entries, each directory before its contents, which are sorted by name. The result is stored in
// space, whose Err the caller must check after reading it.
func (t *Tree) Scan(ctx context.Context, scratch Scratch, space *spill.Space) (*List, error) {
	entries := NewList(space)
	err := t.Walk(ctx, scratch, func(e Entry) error {
		entries.Append(e)
		return nil
	})
	entries.Seal()
	return entries, err
}

// Bytes returns the total size of the files' content.
func (t *Tree) Bytes(ctx context.Context, scratch Scratch) (n int64, err error) {
	err = t.Walk(ctx, scratch, func(e Entry) error {
		if e.HasContent() {
			n += e.Size
		}
		return nil
	})
	return n, err
}

// Walk calls found for each entry, in the order of [Tree.Scan]. The names in the current directories, and the files
// with hard links, spill to scratch. An error from found stops the walk, unless it satisfies [Vanished].
func (t *Tree) Walk(ctx context.Context, scratch Scratch, found func(Entry) error) error {
	return t.WalkLive(ctx, scratch, found, func(string) {})
}

// WalkLive is like [Tree.Walk], and calls vanished for each path that was listed, but gone when its turn came.
func (t *Tree) WalkLive(ctx context.Context, scratch Scratch, found func(Entry) error, vanished func(path string)) error {
	space := scratch.Space()
	defer space.Close()
	s := &scan{
		Tree: t, found: found, vanished: vanished, buffer: make([]byte, attrMax),
		space: space, names: space.NewLog(), links: codec{table: space.NewTable()},
	}
	return s.visit(ctx, t.root, ".", ".")
}

// scan is the state of one call of [Tree.Walk].
type scan struct {
	*Tree
	found    func(Entry) error
	vanished func(path string)
	visited  int
	buffer   []byte

	space *spill.Space
	names *spill.Log // of the current directory and its ancestors
	links codec      // its table maps the fileID of a file with several names to the entry of the later ones
}

// fileID includes the creation time, because a new file can reuse a deleted file's inode during a walk. That time
// is 0 if the file system does not record it.
func fileID(st *unix.Statx_t) string {
	return string(binary.AppendVarint(binary.AppendUvarint(nil, st.Ino), unixNano(st.Btime)))
}

func unixNano(t unix.StatxTimestamp) int64 { return time.Unix(t.Sec, int64(t.Nsec)).UnixNano() }

// latestChange returns when a file with this ctime may have changed last. Some file systems record only seconds.
func latestChange(ctime unix.StatxTimestamp) int64 {
	if ctime.Nsec == 0 {
		ctime.Sec++
	}
	return unixNano(ctime)
}

// visit reports the file name in parent, and everything below it. relPath is its path from the tree's root.
func (s *scan) visit(ctx context.Context, parent *os.File, name, relPath string) error {
	if s.visited == MostFiles {
		return errTooManyFiles
	}
	e, err := s.readEntry(parent, name, relPath)
	if err := cmp.Or(s.space.Err(), err); err != nil {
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
	defer s.names.Truncate(s.names.Len())
	names, err := sortedNames(dir, s.names)
	if err != nil {
		return err
	}
	for name := range names {
		child := path.Join(relPath, name)
		if !s.selection.includes(child) {
			continue
		}
		if err := s.visit(ctx, dir, name, child); Vanished(err) {
			s.vanished(child)
		} else if err != nil {
			return err
		}
	}
	return s.space.Err()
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
		if latestChange(st.Ctime) < s.settledBefore {
			e.Stamp = Stamp{st.Ino, unixNano(st.Ctime)}
		}
		id := fileID(&st)
		if link, ok := s.links.table.Get(id); ok {
			e = s.links.decode(relPath, numbers(link))
		} else if st.Nlink > 1 {
			later := e
			later.SameAs = relPath
			link := s.links.encode(later)
			s.links.table.Put(id, link[:]...)
		}
	}
	return e, nil
}

// attrMax is the kernel's size limit for an extended attribute, and for the list of their names.
const attrMax = 64 << 10

// hostAttrs are specific to a host or its file system, so they are not copied. XFS lists each ACL under a second name.
var hostAttrs = []string{"security.selinux", "btrfs.compression", "trusted.SGI_ACL_FILE", "trusted.SGI_ACL_DEFAULT"}

func attrNames(file string) ([]string, error) {
	n, err := unix.Llistxattr(file, nil) // only queries the size of the list
	if n == 0 || errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	list := make([]byte, attrMax)
	if n, err = unix.Llistxattr(file, list); err != nil {
		return nil, err
	}
	names := strings.Split(string(list[:n]), "\x00")
	return slices.DeleteFunc(names, func(name string) bool { return name == "" || slices.Contains(hostAttrs, name) }), nil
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
