package teardown

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/hostlogs"
)

func (r *removal) runDir(context.Context) error { return removeMounted(r.Dirs.Run) }

func (r *removal) hostLogs(context.Context) error { return hostlogs.Unmount(r.Dirs.Data) }

// volumes lets go of what pods have in memory, such as Secrets and tokens.
func (r *removal) volumes(context.Context) error {
	return unmountUnder(filepath.Join(r.Dirs.Data, "pods"))
}

func (r *removal) dataDir(context.Context) error { return r.removeData() }

// removeData removes the data directory. If that is a mount point, it is emptied and stays
// mounted, because unmounting it would leave the state and the keys on its disk.
func (a *Agent) removeData() error {
	mounts, err := mountinfo.GetMounts(mountinfo.SingleEntryFilter(a.Dirs.Data))
	if err != nil {
		return err
	}
	if !a.KeepVolumes {
		if err := a.removeVolumes(); err != nil {
			return err
		}
	}
	var keep []string
	if len(mounts) > 0 {
		keep = append(keep, filepath.Join(a.Dirs.Data, "lost+found"))
	}
	if a.KeepVolumes && len(a.Volumes()) > 0 {
		keep = append(keep, disk.Dir(a.Dirs.Data))
	}
	if len(keep) == 0 {
		return removeMounted(a.Dirs.Data)
	}
	entries, err := os.ReadDir(a.Dirs.Data)
	for _, e := range entries {
		if path := filepath.Join(a.Dirs.Data, e.Name()); !slices.Contains(keep, path) {
			err = errors.Join(err, removeMounted(path))
		}
	}
	return err
}

// removeVolumes deletes the volumes while their directory, which can be a separate disk, is still
// mounted. Other files on such a disk stay.
func (a *Agent) removeVolumes() (err error) {
	dir := disk.Dir(a.Dirs.Data)
	records, _ := disk.Records(dir) // a damaged record still has its ID
	for _, r := range records {
		err = errors.Join(err, removeMounted(filepath.Join(dir, r.ID)))
	}
	return err
}

// removeMounted removes one of the agent's directories with what is mounted in it.
func removeMounted(dir string) error {
	if err := unmountUnder(dir); err != nil {
		return err
	}
	return removeTree(dir)
}

// unmountUnder unmounts everything in dir, children before their parents.
func unmountUnder(dir string) error {
	for {
		mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
		if err != nil {
			return err
		}
		if len(mounts) == 0 {
			return nil
		}
		slices.SortFunc(mounts, func(a, b *mountinfo.Info) int { return len(b.Mountpoint) - len(a.Mountpoint) })
		for _, m := range mounts {
			if err := unix.Unmount(m.Mountpoint, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil && !errors.Is(err, unix.EINVAL) {
				return fmt.Errorf("unmount %s: %w", m.Mountpoint, err)
			}
		}
	}
}

// removeTree looks for mounts first: through one it would remove what is not the
// agent's.
func removeTree(dir string) error {
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	if err != nil {
		return err
	}
	if len(mounts) > 0 {
		return fmt.Errorf("%s is still mounted: unmount it and run \"troupe down\" again", mounts[0].Mountpoint)
	}
	return os.RemoveAll(dir)
}

// runcRoot is where containerd's shim lets runc keep state, by containerd
// namespace, whatever the daemon's own directories are.
const runcRoot = "/run/containerd/runc"

func (r *removal) runcState(context.Context) error {
	return removeRuncState(runcRoot, r.Settings.ContainerdNamespace)
}

// removeRuncState removes what runc keeps of a namespace's containers: those
// that were killed without containerd are still there.
func removeRuncState(root, namespace string) error {
	if namespace == "" || namespace == "." || namespace == ".." || strings.Contains(namespace, "/") {
		return fmt.Errorf("containerd namespace %q is not a valid name", namespace)
	}
	return os.RemoveAll(filepath.Join(root, namespace))
}
