package teardown

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/volume/external"
)

// Volume is data that a purge would remove.
type Volume struct {
	Claim string // the PVC, or the volume's ID if the PVC is unknown
	Size  int64
}

// Volumes lists the volumes on this node, including standby copies and those of deleted PVCs.
func (a *Agent) Volumes() (all []Volume) {
	records, _ := disk.Records(disk.Dir(a.Dirs.Data)) // each volume's metadata; the ID is set even if the rest is unreadable
	for _, r := range records {
		all = append(all, Volume{cmp.Or(r.Claim, r.ID), r.Size})
	}
	entries, _ := os.ReadDir(disk.Dir(a.Dirs.Data))
	for _, e := range entries { // a volume that has lost its record still has its data
		recorded := slices.ContainsFunc(records, func(r disk.Record) bool { return r.ID == e.Name() })
		if e.IsDir() && !agentdirs.IsReservedVolumeName(e.Name()) && !recorded {
			all = append(all, Volume{Claim: e.Name()})
		}
	}
	return all
}

// thawPods resumes the pods that a crashed agent left frozen.
func (r *removal) thawPods(context.Context) error { return cgroup.ThawPods(r.Settings.CgroupParent) }

// unmountPersistentVolumes unmounts the built-in and external volumes. The directory that contains the
// disks stays mounted, because an administrator may have mounted it.
func (r *removal) unmountPersistentVolumes(context.Context) (err error) {
	dir := disk.Dir(r.Dirs.Data)
	disks, _ := os.ReadDir(dir) // the directory often does not exist
	for _, d := range disks {
		err = errors.Join(err, unmountUnder(filepath.Join(dir, d.Name())))
	}
	return errors.Join(err, r.unmountExternalVolumes())
}

// ownKubeletDir returns the kubelet directory, where external (CSI) volumes are mounted, or "" if this
// agent does not own one. Symbolic links are resolved, because the mount table has none and a missed
// mount would expose a volume to deletion.
func (a *Agent) ownKubeletDir() string {
	dir := external.DirOf(a.Dirs.Data)
	if dir == "" {
		return ""
	}
	resolved, _ := filepath.EvalSymlinks(dir) // DirOf has just read a link in it
	return resolved
}

// detachLoops detaches the loop devices with which the mounter holds block volumes open.
func detachLoops(dir string) (err error) {
	files, _ := filepath.Glob("/sys/block/loop*/loop/backing_file") // the pattern is valid
	for _, file := range files {
		if backing, _ := os.ReadFile(file); !strings.HasPrefix(string(backing), dir+"/") {
			continue
		}
		device, detachErr := os.Open("/dev/" + strings.Split(file, "/")[3]) // element 3 is "loopN"
		if detachErr == nil {
			detachErr = errors.Join(unix.IoctlSetInt(int(device.Fd()), unix.LOOP_CLR_FD, 0), device.Close())
		}
		err = errors.Join(err, detachErr)
	}
	return err
}

// unmountSocketDirs removes the run directory's sockets for devices from the kubelet directory.
func (r *removal) unmountSocketDirs(context.Context) error {
	dir := r.ownKubeletDir()
	if dir == "" {
		return nil
	}
	for _, sub := range []string{agentdirs.DevicePlugins, agentdirs.PodResources} {
		at := filepath.Join(dir, sub)
		if err := unmountUnder(at); err != nil {
			return err
		}
		_ = unix.Rmdir(at) // fails for an administrator's link or files
	}
	return nil
}

// cleanKubeletDir removes the agent's files from the kubelet directory.
func (r *removal) cleanKubeletDir(context.Context) error {
	dir := r.ownKubeletDir()
	if dir == "" {
		return nil
	}
	for _, sub := range []string{external.PodsDir, external.PluginsDir, external.RegistryDir, external.OwnerLink} {
		if err := removeTree(filepath.Join(dir, sub)); err != nil {
			return err
		}
	}
	mounts, err := mountinfo.GetMounts(mountinfo.SingleEntryFilter(dir))
	if len(mounts) > 0 && filepath.Base(mounts[0].Root) == filepath.Base(dir) { // bind-mounted onto itself for shared propagation
		err = unix.Unmount(dir, unix.MNT_DETACH)
	}
	_ = os.Remove(dir) // fails if other programs have files there
	return err
}
