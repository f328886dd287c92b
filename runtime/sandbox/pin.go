package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/thread"
)

// pins are the namespaces that a sandbox may pin, by file name. A pin is a bind mount of a namespace, which keeps it
// alive without a pause process.
var pins = []struct {
	name   string
	flag   int
	pathIn func(Paths) string
}{
	{"net", unix.CLONE_NEWNET, func(p Paths) string { return p.Net }},
	{"ipc", unix.CLONE_NEWIPC, func(p Paths) string { return p.IPC }},
	{"uts", unix.CLONE_NEWUTS, func(p Paths) string { return p.UTS }},
	{"user", unix.CLONE_NEWUSER, func(p Paths) string { return p.User }},
}

// pin creates and configures the missing namespaces, and pins them with bind mounts.
func (s *Store) pin(r record, n network, livePID func() uint32) error {
	p := s.Paths(r.Spec)
	dir := s.pinDir(r.Spec.ID)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := s.repin(p, livePID); err != nil {
		return err
	}
	if lostUserNamespace(p) {
		if err := errors.Join(s.deleteVeth(r.Spec.ID), s.unpin(r.Spec.ID), os.MkdirAll(dir, 0o755)); err != nil {
			return err
		}
	}
	if !r.Spec.HostIPC && !mountedShm(p.Shm) {
		if err := os.MkdirAll(p.Shm, 0o755); err != nil {
			return err
		}
		if err := unix.Mount("shm", p.Shm, "tmpfs", unix.MS_NOEXEC|unix.MS_NOSUID|unix.MS_NODEV, "mode=1777,size=65536k"); err != nil {
			return fmt.Errorf("mount /dev/shm: %w", err)
		}
	}
	// Apart runs the function on an OS thread of its own.
	if err := thread.Apart(func() error { return s.enter(r, p, n) }); err != nil {
		return err
	}
	if p.Net == "" { // hostNetwork
		return nil
	}
	return s.podNetwork.setUpHost(r, n)
}

// lostUserNamespace reports whether all namespaces must be created again, because a user namespace and those
// that it owns can only be created together.
func lostUserNamespace(p Paths) bool {
	return p.User != "" && slices.ContainsFunc([]string{p.Net, p.IPC, p.UTS, p.User}, func(pin string) bool { return !pinned(pin) })
}

// repin restores missing bind mounts from a process that is still in the namespaces, so that the containers need not
// restart. livePID returns such a process, or 0. Without one, enter creates new namespaces.
func (s *Store) repin(p Paths, livePID func() uint32) error {
	var pid uint32
	for _, ns := range pins {
		path := ns.pathIn(p)
		if path == "" || pinned(path) {
			continue
		}
		if pid == 0 {
			if pid = livePID(); pid == 0 {
				return nil
			}
		}
		from := fmt.Sprintf("/proc/%d/ns/%s", pid, ns.name)
		if sameFile(from, "/proc/self/ns/"+ns.name) {
			continue // never pin the host's namespace
		}
		if err := bind(from, path); err != nil && !errors.Is(err, fs.ErrNotExist) { // the process may just have exited
			return fmt.Errorf("pin %s of process %d: %w", ns.name, pid, err)
		}
	}
	return nil
}

// enter creates or joins the sandbox's namespaces and configures them from inside. It must run on a thread
// that is discarded afterwards.
func (s *Store) enter(r record, p Paths, n network) error {
	var missing int // CLONE_NEW* flags of the namespaces to create
	for _, ns := range pins {
		path := ns.pathIn(p)
		switch {
		case path == "":
		case !pinned(path):
			missing |= ns.flag
		case ns.flag != unix.CLONE_NEWUSER: // the thread keeps the host's privileges
			if err := joinNamespace(path, ns.flag); err != nil {
				return err
			}
		}
	}
	if missing&unix.CLONE_NEWUSER != 0 {
		missing &^= unix.CLONE_NEWUSER // enterUserOwned pins that namespace itself
		if err := enterUserOwned(r.HostRoot, p.User); err != nil {
			return err
		}
	} else if err := unix.Unshare(missing); err != nil {
		return fmt.Errorf("create namespaces: %w", err)
	}
	if p.UTS != "" && r.Spec.Hostname != "" {
		if err := unix.Sethostname([]byte(r.Spec.Hostname)); err != nil {
			return fmt.Errorf("set hostname %q: %w", r.Spec.Hostname, err)
		}
	}
	if missing&unix.CLONE_NEWNET != 0 {
		if err := writeSysctls(initialSysctls(r.Spec)); err != nil {
			return err
		}
	}
	if p.Net != "" {
		if err := s.setUpPod(r, n); err != nil {
			return err
		}
	}
	// The pod's sysctls can name its interfaces. If plugins have yet to create some, attach sets the sysctls.
	if r.Plugins == nil || r.Plugins.Done {
		if err := setSysctls(r.Spec); err != nil {
			return err
		}
	}
	for _, ns := range pins {
		if missing&ns.flag != 0 {
			if err := bind("/proc/thread-self/ns/"+ns.name, ns.pathIn(p)); err != nil {
				return fmt.Errorf("pin %s namespace: %w", ns.name, err)
			}
		}
	}
	return nil
}

func joinNamespace(path string, flag int) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := unix.Setns(int(f.Fd()), flag); err != nil {
		return fmt.Errorf("join %s: %w", path, err)
	}
	return nil
}

// bind pins from under path.
func bind(from, path string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDONLY, 0o444)
	if err != nil {
		return err
	}
	f.Close()
	return unix.Mount(from, path, "", unix.MS_BIND, "")
}

func pinned(path string) bool {
	var st unix.Statfs_t
	return unix.Statfs(path, &st) == nil && st.Type == unix.NSFS_MAGIC
}

func mountedShm(path string) bool {
	var at, above unix.Stat_t
	return unix.Stat(path, &at) == nil && unix.Stat(filepath.Dir(path), &above) == nil && at.Dev != above.Dev
}

// sameFile reports whether two paths refer to the same file.
func sameFile(a, b string) bool {
	x, err := os.Stat(a)
	if err != nil {
		return false
	}
	y, err := os.Stat(b)
	return err == nil && os.SameFile(x, y)
}

// unpin unmounts and removes all pins of a sandbox.
func (s *Store) unpin(id string) error {
	dir := s.pinDir(id)
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		for {
			// EINVAL: nothing is mounted there (any more).
			if err := unix.Unmount(path, unix.MNT_DETACH); errors.Is(err, unix.EINVAL) {
				break
			} else if err != nil {
				return fmt.Errorf("unmount %s: %w", path, err)
			}
		}
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	return os.Remove(dir)
}
