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

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/hostlogs"
)

// The teardown steps that unmount and delete the agent's files. teardown.go defines their order.

func (r *removal) removeRunDir(context.Context) error { return removeMounted(r.Dirs.Run) }

func (r *removal) unmountHostLogs(context.Context) error { return hostlogs.Unmount(r.Dirs.Data) }

// unmountPodVolumes unmounts the pods' in-memory volumes, such as Secrets and tokens.
func (r *removal) unmountPodVolumes(context.Context) error {
	return unmountUnder(filepath.Join(r.Dirs.Data, "pods"))
}

func (r *removal) removeDataDir(context.Context) error { return r.removeData() }

// removeData removes the data directory. If that is a mount point, it is emptied and stays
// mounted, because unmounting it would leave the state and the keys on its disk.
func (a *Agent) removeData() error {
	if err := a.Dirs.RemoveHostRecord(); err != nil {
		return err
	}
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
	entries, err := os.ReadDir(a.Dirs.Data)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	// A repeated purge recognizes the directory by these files, so they are removed only after all others.
	last := []string{filepath.Join(a.Dirs.Data, "agent.json"), a.Dirs.Lockfile()}
	for _, e := range entries {
		if path := filepath.Join(a.Dirs.Data, e.Name()); !slices.Contains(keep, path) && !slices.Contains(last, path) {
			err = errors.Join(err, removeMounted(path))
		}
	}
	if err != nil {
		return err
	}
	for _, path := range last {
		err = errors.Join(err, removeMounted(path))
	}
	if err != nil || len(keep) > 0 {
		return err
	}
	return removeMounted(a.Dirs.Data)
}

// removeVolumes deletes the volumes while their directory, which can be a separate disk, is still
// mounted. Other files on such a disk stay.
func (a *Agent) removeVolumes() (err error) {
	dir := disk.Dir(a.Dirs.Data)
	records, _ := disk.Records(dir) // each volume's metadata; the ID is set even if the rest is unreadable
	for _, r := range records {
		err = errors.Join(err, removeMounted(filepath.Join(dir, r.ID)))
	}
	return errors.Join(err, removeMounted(filepath.Join(dir, agentdirs.VolumeStaging)))
}

// removeMounted unmounts everything in dir, and then removes dir.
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

// removeTree removes dir. It fails if dir contains a mount, whose files may not belong to the agent.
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

// runcRoot holds runc's state, by containerd namespace. The shim uses this path regardless of
// containerd's own directories.
const runcRoot = "/run/containerd/runc"

func (r *removal) cleanRuncState(context.Context) error {
	return removeRuncState(runcRoot, r.Settings.ContainerdNamespace)
}

// removeRuncState removes runc's state for a namespace. Containers that were killed without containerd
// leave their state behind.
func removeRuncState(root, namespace string) error {
	if namespace == "" || namespace == "." || namespace == ".." || strings.Contains(namespace, "/") {
		return fmt.Errorf("containerd namespace %q is not a valid name", namespace)
	}
	return os.RemoveAll(filepath.Join(root, namespace))
}
