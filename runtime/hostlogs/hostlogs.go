// Package hostlogs makes the agent's container logs appear in the host's /var/log/pods and
// /var/log/containers, where log shippers read them.
//
// Both are bind mounts of directories in DATA/logs. A symbolic link would not resolve in a pod
// that mounts only /var/log, and moving the files would take them off the file system whose free
// space the agent manages.
package hostlogs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// mountedDirs are the directories that are mounted.
var mountedDirs = []string{"pods", "containers"}

// record is what [Unmount] has to undo. It is written before the mounts.
type record struct {
	Dir     string   `json:"dir"`
	Created []string `json:"created,omitempty"` // the names that did not exist in Dir
}

func recordFile(dataDir string) string { return filepath.Join(dataDir, "logs", "host.json") }

func source(dataDir, name string) string { return filepath.Join(dataDir, "logs", name) }

// readRecord returns an empty record if the file is missing or damaged.
func readRecord(dataDir string) (r record) {
	text, err := os.ReadFile(recordFile(dataDir))
	if err != nil || json.Unmarshal(text, &r) != nil {
		return record{}
	}
	return r
}

// save writes r if it has changed, so that an agent on a full disk still mounts its logs.
func (r record) save(dataDir string) error {
	if old := readRecord(dataDir); old.Dir == r.Dir && slices.Equal(old.Created, r.Created) {
		return nil
	}
	text, _ := json.Marshal(r) // strings always encode
	return atomicfile.Write(recordFile(dataDir), text, 0o644)
}

// Mount mounts the logs of the agent with dataDir in dir, and unmounts them from any other
// directory. It changes nothing in dir if a kubelet or another agent has logs there.
func Mount(dataDir, dir string) error {
	if !filepath.IsAbs(dir) {
		return fmt.Errorf("%q is not an absolute path", dir)
	}
	r := readRecord(dataDir)
	if r.Dir != dir {
		if err := Unmount(dataDir); err != nil {
			return err
		}
		r = record{Dir: dir}
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	lock, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return fmt.Errorf("%s is locked by another process: %w", dir, err)
	}
	missing := slices.DeleteFunc(slices.Clone(mountedDirs), func(name string) bool { return isMounted(dataDir, dir, name) })
	for _, name := range missing {
		if target := filepath.Join(dir, name); isOrphaned(target) {
			_ = unix.Unmount(target, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // checkUnused reports a mount that stays
		}
		exists, err := checkUnused(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		if !exists && !slices.Contains(r.Created, name) {
			r.Created = append(r.Created, name)
		}
		if err := os.MkdirAll(source(dataDir, name), 0o755); err != nil {
			return err
		}
	}
	if err := r.save(dataDir); err != nil {
		return err
	}
	for _, name := range missing {
		target := filepath.Join(dir, name)
		if err := os.MkdirAll(target, 0o755); err != nil {
			return err
		}
		if err := unix.Mount(source(dataDir, name), target, "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("mount %s: %w", target, err)
		}
	}
	return nil
}

// checkUnused fails unless path is missing or a plain, empty directory.
func checkUnused(path string) (exists bool, err error) {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if !info.IsDir() {
		return true, fmt.Errorf("%s is not a directory", path)
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return true, err
	}
	mounted, err := mountinfo.Mounted(path)
	if mounted || len(entries) > 0 {
		return true, fmt.Errorf("%s is in use by a kubelet or another agent, or holds their old logs", path)
	}
	return true, err
}

// isMounted reports whether name in dir is this agent's mount.
func isMounted(dataDir, dir, name string) bool {
	ours, err := os.Stat(source(dataDir, name))
	target, targetErr := os.Lstat(filepath.Join(dir, name))
	return err == nil && targetErr == nil && os.SameFile(ours, target)
}

// isOrphaned reports whether path is a bind mount of a deleted directory, as after "rm -r DATA/logs".
// Such a mount is of no use to any program.
func isOrphaned(path string) bool {
	var stat unix.Stat_t
	return unix.Lstat(path, &stat) == nil && stat.Nlink == 0
}

// Unmount removes the mounts and the mount points that [Mount] created.
func Unmount(dataDir string) error {
	r := readRecord(dataDir)
	if r.Dir == "" {
		return nil
	}
	for _, name := range mountedDirs {
		target := filepath.Join(r.Dir, name)
		if isMounted(dataDir, r.Dir, name) || isOrphaned(target) {
			if err := unix.Unmount(target, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
				return fmt.Errorf("unmount %s: %w", target, err)
			}
		}
		if slices.Contains(r.Created, name) {
			_ = unix.Rmdir(target) // it stays if another program uses it by now
		}
	}
	return os.Remove(recordFile(dataDir))
}
