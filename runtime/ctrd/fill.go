package ctrd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	continuity "github.com/containerd/continuity/fs"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/runtime/container"
)

// An empty persistent volume can get the image's files, as in Docker. Other containers may have it mounted, so no
// path inside it is ever opened. The files are copied to [container.Mount.FillVia] instead, and then renamed into
// the volume. These are the names in FillVia.
const (
	fillPartial  = "fill.partial"  // the copy in progress, which is discarded after a crash
	fillComplete = "fill.complete" // the rest of a durable copy, which is moved after a crash
	fillMarker   = "fill.done"     // the volume is no longer new
)

// fillMounts fills the container's empty volumes that request it.
func (r *Runtime) fillMounts(ctx context.Context, p *plan) error {
	for _, m := range p.Mounts {
		if m.FillVia == "" {
			continue
		}
		f := volumeFill{Mount: m, dropSetuid: p.Security.NoNewPrivs, withImage: func(read func(string) error) error {
			return r.images.withFiles(ctx, p.storedImage, read)
		}}
		if err := f.run(ctx); errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
			return fmt.Errorf("the image's files at %s do not fit into the volume: raise the PVC's storage request", m.ContainerPath)
		} else if err != nil {
			return fmt.Errorf("fill the volume at %s from the image: %w", m.ContainerPath, translateError(err))
		}
	}
	return nil
}

// volumeFill fills one volume.
type volumeFill struct {
	container.Mount
	dropSetuid bool // a container that cannot gain privileges must not leave such programs to others
	withImage  func(read func(root string) error) error
}

func (f volumeFill) path(name string) string { return filepath.Join(f.FillVia, name) }

func (f volumeFill) run(ctx context.Context) error {
	dir, err := os.Open(f.FillVia)
	if err != nil {
		return err
	}
	defer dir.Close() // releases the lock
	if err := wait.PollUntilContextCancel(ctx, 20*time.Millisecond, true, func(context.Context) (bool, error) {
		if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EWOULDBLOCK) {
			return true, err
		}
		return false, nil
	}); err != nil {
		return err
	}
	if err := errors.Join(os.RemoveAll(f.path(fillPartial)), f.moveIn()); err != nil {
		return err
	}
	if empty, err := isEmptyDir(f.HostPath); !empty {
		return err
	}
	defer os.RemoveAll(f.path(fillPartial)) // the next run repeats this after an error
	if err := f.withImage(f.stage); err != nil {
		return err
	}
	if err := f.commit(dir); err != nil {
		return err
	}
	return errors.Join(f.moveIn(), touch(f.path(fillMarker), 0o600))
}

// stage creates fillPartial from the image at root, unless the volume is to stay as it is.
func (f volumeFill) stage(root string) error {
	to := f.path(fillPartial)
	switch found, err := copyImageDir(root, f.ContainerPath, to); {
	case err != nil:
		return err
	case found:
		return filepath.WalkDir(to, f.sanitize)
	case f.isNew():
		return errors.Join(os.Mkdir(to, 0o755), os.Chmod(to, 0o755)) // as Docker creates a volume, whatever the umask is
	}
	return nil
}

// isNew reports whether the volume has the owner and mode of its creation, and no container has chosen them.
func (f volumeFill) isNew() bool {
	var stat unix.Stat_t
	if _, err := os.Lstat(f.path(fillMarker)); err == nil || unix.Lstat(f.HostPath, &stat) != nil {
		return false
	}
	return stat.Mode == unix.S_IFDIR|0o777 && int(stat.Uid) == os.Geteuid()
}

func (f volumeFill) sanitize(path string, entry fs.DirEntry, err error) error {
	switch {
	case err != nil:
		return err
	case entry.Type()&fs.ModeDevice != 0:
		return os.Remove(path)
	case entry.Type().IsRegular() && f.dropSetuid:
		return os.Lchown(path, -1, -1) // makes Linux clear setuid, setgid and capabilities
	}
	return nil
}

// commit turns fillPartial, if any, into fillComplete, unless a container has written to the volume meanwhile.
func (f volumeFill) commit(dir *os.File) error {
	if _, err := os.Lstat(f.path(fillPartial)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := unix.Syncfs(int(dir.Fd())); err != nil {
		return err
	}
	if empty, err := isEmptyDir(f.HostPath); !empty {
		return err
	}
	return errors.Join(os.Rename(f.path(fillPartial), f.path(fillComplete)), dir.Sync())
}

// moveIn gives the volume the owner, mode and entries of fillComplete, if any. It replaces no file.
func (f volumeFill) moveIn() error {
	from := f.path(fillComplete)
	var stat unix.Stat_t
	if err := unix.Lstat(from, &stat); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	entries, err := os.ReadDir(from)
	if err := errors.Join(err, os.Chown(f.HostPath, int(stat.Uid), int(stat.Gid)), unix.Chmod(f.HostPath, stat.Mode&^unix.S_IFMT)); err != nil {
		return err
	}
	for _, e := range entries {
		err := renameNoReplace(filepath.Join(from, e.Name()), filepath.Join(f.HostPath, e.Name()))
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("move %q: %w", e.Name(), err)
		}
	}
	if err := atomicfile.SyncDir(f.HostPath); err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(from), atomicfile.SyncDir(f.FillVia))
}

func renameNoReplace(from, to string) error {
	err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_NOREPLACE)
	if !errors.Is(err, unix.EINVAL) {
		return err
	}
	// ZFS before 2.2 lacks the flag. Linux has found the name free, or it would have returned EEXIST.
	return os.Rename(from, to)
}

// copyImageDir copies a directory of the image at root. It resolves symbolic links within root.
func copyImageDir(root, containerPath, to string) (found bool, err error) {
	from, err := continuity.RootPath(root, containerPath)
	if err != nil {
		return false, fmt.Errorf("%w: %w", container.ErrInvalid, err)
	}
	switch st, err := os.Lstat(from); {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, err
	case !st.IsDir():
		return false, fmt.Errorf("the path is a file in the image, not a directory: %w", container.ErrInvalid)
	}
	return true, continuity.CopyDir(to, from, continuity.WithXAttrExclude("security.selinux"))
}

func isEmptyDir(path string) (bool, error) {
	dir, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer dir.Close()
	if _, err = dir.Readdirnames(1); err == io.EOF {
		return true, nil
	}
	return false, err
}
