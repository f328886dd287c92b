// Package view runs a program with only the host mounts that it needs. runc reads and
// copies all visible mounts several times for each container start, and each pod adds
// six mounts.
//
// A view is a mount namespace with an empty root, in which selected host paths are
// bind-mounted at their usual locations. It is cloned from a blank namespace, because
// cloning the host's namespace would incur the cost that views avoid.
package view

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/thread"
)

// Annotation is the OCI annotation that gives the shim the link from [Blank].
const Annotation = "troupe.sh/blank-mounts"

// stagingDir is where a view's root is put together, the one directory of a blank namespace.
const stagingDir = "/stage"

// systemDirs lists the directories that every view has, if they exist on the host.
var systemDirs = []string{"/bin", "/dev", "/etc", "/lib", "/lib64", "/proc", "/sbin", "/sys", "/usr"}

// Runs reports whether a program can run in a view: it must be an ELF binary in a system directory. A script
// might call programs elsewhere.
func Runs(program string) bool {
	target, err := filepath.EvalSymlinks(program)
	if err != nil || !inSystemDir(program) || !inSystemDir(target) {
		return false
	}
	f, err := os.Open(program)
	if err != nil {
		return false
	}
	defer f.Close()
	var magic [4]byte
	_, err = f.Read(magic[:])
	return err == nil && string(magic[:]) == "\x7fELF"
}

func inSystemDir(path string) bool {
	return slices.ContainsFunc(systemDirs, func(dir string) bool { return strings.HasPrefix(path, dir+"/") })
}

// Blank creates an empty mount namespace and a symlink to it, which is valid while the returned file is open.
func Blank(link string) (blank *os.File, err error) {
	err = thread.Apart(func() (err error) { // on an OS thread of its own, because it changes namespaces
		if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
			return err
		}
		if blank, err = os.Open("/proc/thread-self/ns/mnt"); err != nil {
			return err
		}
		return runSteps(
			func() error { return unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "") },
			func() error { return unix.Mount("blank", "/proc", "tmpfs", 0, "mode=755") }, // any directory would do
			func() error { return unix.Chdir("/proc") },
			func() error { return unix.Mkdir("."+stagingDir, 0o755) },
			// This stacks the old root on top of the new one, from where the next step detaches it.
			func() error { return unix.PivotRoot(".", ".") },
			func() error { return unix.Unmount(".", unix.MNT_DETACH) },
		)
	})
	if err == nil {
		_ = os.Remove(link) // a failure shows in Symlink
		err = os.Symlink(fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), blank.Fd()), link)
	}
	if err != nil {
		blank.Close()
		return nil, fmt.Errorf("create a blank mount namespace: %w", err)
	}
	return blank, nil
}

// In calls f on a thread that sees only the system directories and paths, including their submounts. Its
// mounts do not propagate to the host. If In returns an error, f was not called.
func In(ctx context.Context, link string, paths []string, f func()) error {
	var kind unix.Statfs_t
	if err := unix.Statfs(link, &kind); err != nil || kind.Type != unix.NSFS_MAGIC { // the process that called Blank has exited
		return fmt.Errorf("%s does not refer to a namespace", link)
	}
	blank, err := os.Open(link)
	if err != nil {
		return err
	}
	defer blank.Close()
	var parts []part
	cloned, returned := make(chan error, 1), make(chan struct{})
	defer close(returned)
	go func() { // a file system may hang
		var err error
		parts, err = cloneParts(paths)
		cloned <- err
		<-returned
		for _, p := range parts {
			p.tree.Close()
		}
	}()
	select {
	case err = <-cloned:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return err
	}
	return thread.Apart(func() error {
		err := enter(blank, parts)
		if err == nil {
			f()
		}
		return err
	})
}

// part is one host path to reproduce in a view: either a symbolic link or a detached copy of the mounts there.
type part struct {
	path       string
	linkTarget string
	tree       *os.File
	isDir      bool
}

// cloneParts clones the system directories and paths, skipping any that is below another. The caller must close the
// returned trees, even after an error.
func cloneParts(paths []string) (parts []part, err error) {
	for _, path := range paths {
		// A symlink's target would be missing or empty in the view.
		if real, err := filepath.EvalSymlinks(path); err != nil || real != path || !filepath.IsAbs(path) || path == "/" {
			return nil, fmt.Errorf("cannot bind %s into the mount namespace: it must be an absolute path other than / without symbolic links", path)
		}
	}
	all := slices.Concat(systemDirs, paths)
	slices.Sort(all) // a directory precedes the paths below it
	for _, path := range slices.Compact(all) {
		if slices.ContainsFunc(parts, func(above part) bool { return strings.HasPrefix(path, above.path+"/") }) {
			continue
		}
		info, err := os.Lstat(path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case err != nil:
			return parts, err
		}
		p := part{path: path, isDir: info.IsDir()}
		if info.Mode()&fs.ModeSymlink != 0 {
			p.linkTarget, err = os.Readlink(path)
		} else {
			p.tree, err = cloneTree(path)
		}
		if err != nil {
			return parts, err
		}
		parts = append(parts, p)
	}
	return parts, nil
}

func cloneTree(path string) (*os.File, error) {
	fd, err := unix.OpenTree(unix.AT_FDCWD, path, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
	if err != nil {
		return nil, fmt.Errorf("copy the mounts at %s: %w", path, err)
	}
	return os.NewFile(uintptr(fd), path), nil
}

// enter moves the calling thread into a copy of the blank namespace, with a new root that contains parts.
func enter(blank *os.File, parts []part) error {
	steps := []func() error{
		func() error { return unix.Unshare(unix.CLONE_FS) }, // setns fails while other threads share this state
		func() error { return unix.Setns(int(blank.Fd()), unix.CLONE_NEWNS) },
		func() error { return unix.Unshare(unix.CLONE_NEWNS) },
		func() error { return unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "") },
		func() error { return unix.Mount("view", stagingDir, "tmpfs", 0, "mode=755") },
	}
	for _, p := range parts {
		steps = append(steps, p.place)
	}
	// Move the mount over the root, because pivot_root scans every thread on the host.
	return runSteps(append(steps,
		func() error { return unix.Mount("", stagingDir, "", unix.MS_REC|unix.MS_SLAVE, "") },
		func() error { return unix.Chdir(stagingDir) },
		func() error { return unix.Mount(".", "/", "", unix.MS_MOVE, "") },
		func() error { return unix.Chroot(".") },
	)...)
}

func (p part) place() error {
	at := stagingDir + p.path
	switch {
	case p.tree == nil:
		return os.Symlink(p.linkTarget, at)
	case p.isDir:
		if err := os.MkdirAll(at, 0o755); err != nil {
			return err
		}
	default:
		if err := errors.Join(os.MkdirAll(filepath.Dir(at), 0o755), unix.Mknod(at, unix.S_IFREG, 0)); err != nil {
			return err
		}
	}
	return unix.MoveMount(int(p.tree.Fd()), "", unix.AT_FDCWD, at, unix.MOVE_MOUNT_F_EMPTY_PATH)
}

// runSteps stops at the first error, after which a further step might affect the host.
func runSteps(steps ...func() error) error {
	for i, step := range steps {
		if err := step(); err != nil {
			return fmt.Errorf("step %d: %w", i+1, err)
		}
	}
	return nil
}
