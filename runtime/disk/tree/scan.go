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

// MostFiles are listed: the list is in memory, some 400 bytes for each.
const MostFiles = 5_000_000

// tick is more than the kernel's clock for files lags behind.
const tick = 25 * time.Millisecond

// Settle gives stamps to the files that have not changed for a moment. It writes out
// what is in memory: a page that is mapped changes its file's time only when it is
// written to for the first time after that.
func (t *Tree) Settle() error {
	time.Sleep(tick)
	t.settled = time.Now().Add(-tick).UnixNano()
	return t.Sync()
}

// Scan lists everything, each folder before what is in it.
func (t *Tree) Scan(ctx context.Context) ([]Entry, error) {
	s := &scan{Tree: t, linked: map[uint64]int{}, buffer: make([]byte, attrMax)}
	err := s.visit(ctx, t.root, ".", ".")
	return s.all, err
}

type scan struct {
	*Tree
	all    []Entry
	linked map[uint64]int // the first entry of each inode with several names
	buffer []byte
}

func (s *scan) visit(ctx context.Context, in *os.File, name, at string) error {
	if len(s.all) == MostFiles {
		return fmt.Errorf("the volume exceeds the limit of %d files that can be copied: spread the files over several PVCs", MostFiles)
	}
	e, err := s.entry(in, name, at)
	if err != nil {
		return err
	}
	if s.all = append(s.all, e); e.Type() != unix.S_IFDIR {
		return context.Cause(ctx)
	}
	dir, err := s.open(at, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOATIME)
	if errors.Is(err, unix.EXDEV) {
		return nil // what is mounted there is no part of the volume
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
	for _, name := range slices.Compact(names) {
		if err := s.visit(ctx, dir, name, path.Join(at, name)); err != nil && !Vanished(err) {
			return err
		}
	}
	return nil
}

func (s *scan) entry(in *os.File, name, at string) (e Entry, err error) {
	var st unix.Stat_t
	if err := unix.Fstatat(int(in.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return e, failed("stat", at, err)
	}
	e = Entry{Path: at, Mode: st.Mode, UID: st.Uid, GID: st.Gid, Modified: st.Mtim.Nano(), Device: st.Rdev}
	if e.Attrs, err = attrs(held(in)+"/"+name, s.buffer); err != nil {
		return e, failed("read the attributes of", at, err)
	}
	switch e.Type() {
	case unix.S_IFLNK:
		n, err := unix.Readlinkat(int(in.Fd()), name, s.buffer)
		if errors.Is(err, unix.EINVAL) { // it is no link any more
			err = unix.ENOENT
		}
		if err != nil {
			return e, failed("read", at, err)
		}
		e.Target = string(s.buffer[:n])
	case unix.S_IFREG:
		if e.Size = st.Size; st.Ctim.Nano() < s.settled {
			e.Stamp = Stamp{st.Ino, st.Ctim.Nano()}
		}
		if first, ok := s.linked[st.Ino]; ok {
			e = s.all[first]
			e.Path, e.SameAs = at, e.Path
		} else if st.Nlink > 1 {
			s.linked[st.Ino] = len(s.all)
		}
	}
	return e, nil
}

// attrMax is the kernel's limit of an attribute, and of the list of them.
const attrMax = 64 << 10

func attrNames(file string) ([]string, error) {
	n, err := unix.Llistxattr(file, nil)
	if n == 0 || errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	list := make([]byte, attrMax)
	if n, err = unix.Llistxattr(file, list); err != nil {
		return nil, err
	}
	// A label of SELinux is the machine's, not the file's.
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

// Data is the next part of a file, from an offset on, that is no hole; io.EOF if there
// is none. To ask also waits for a write that is under way.
func Data(f *os.File, from int64) (start, end int64, err error) {
	if start, err = f.Seek(from, unix.SEEK_DATA); err == nil {
		end, err = f.Seek(start, unix.SEEK_HOLE)
	}
	if errors.Is(err, unix.ENXIO) {
		err = io.EOF
	}
	return start, end, err
}

// Still tells, once a file has been read, whether it was the one that e has the stamp
// of: folders may have been swapped meanwhile. If not, it has [Vanished].
func Still(f *os.File, e Entry) error {
	var st unix.Stat_t
	err := unix.Fstat(int(f.Fd()), &st)
	if err == nil && e.Settled() && st.Ino != e.Stamp.Inode {
		err = unix.ENOENT
	}
	return failed("read", e.Path, err)
}
