package disk

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/containerfiles"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/internal/usage"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/disk/changes"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// unregisteredFile has the [containerfiles.Record] of a disk with a container's files, until the disk has a volume.
const unregisteredFile = "unregistered.json"

// KeepFiles moves the changed files of a stopped container to a new plain disk, and reports whether there is such a
// disk now. With [tree.ErrNoRoom] it has kept nothing.
func (s *Store) KeepFiles(ctx context.Context, c container.Lasting) (kept bool, err error) {
	id := containerfiles.DiskID(c.ID, c.CreatedAt)
	// A pod's removal is requested again when its object is deleted, even while the first request is running.
	if err := s.walks.Acquire(ctx, id, 1, usage.Limit[int]{PerOwner: 1}); err != nil {
		return false, err
	}
	defer s.walks.Release(id, 1)
	if s.lookup(id) != nil {
		return true, nil
	}
	d := &disk{dir: filepath.Join(s.dir, id)}
	_, err = os.Lstat(d.dir)
	interrupted := err == nil
	if !interrupted && !slices.ContainsFunc(c.Dirs, func(dir container.WritableDir) bool { return changes.Any(dir, c.MountPoints) }) {
		return false, nil
	}
	for _, dir := range []string{podsDir, transitDir, rootDir} {
		if err := os.MkdirAll(d.path(dir), 0o700); err != nil {
			return false, err
		}
	}
	_, spare, err := s.freeSpace()
	if err != nil {
		return false, err
	}
	err = changes.Move(ctx, c, d.path(dataDir), tree.Scratch{Dir: d.path(transitDir), Spare: spare})
	if errors.Is(err, tree.ErrNoRoom) {
		return false, errors.Join(err, erase(d.dir))
	} else if err != nil {
		return false, err
	}
	return true, s.addKeptFiles(d, id, c)
}

// addKeptFiles completes a disk that has received the files of c.
func (s *Store) addKeptFiles(d *disk, id string, c container.Lasting) error {
	const mebibyte = 1 << 20
	d.usage.measure(d.path(rootDir))
	files := containerfiles.Record{
		Disk: id, Path: s.Path(id), Size: persistent.DiskSize((d.usage.bytes/mebibyte + 1) * mebibyte),
		Namespace: c.Pod.Namespace, Pod: c.Pod.Name, PodUID: types.UID(c.Pod.UID), PodCreated: c.PodCreated, Container: c.Name,
	}
	text, err := json.Marshal(files)
	if err != nil {
		return err
	}
	if err := errors.Join(atomicfile.WriteSync(d.path(unregisteredFile), text, 0o600), atomicfile.SyncDir(d.path(rootDir)), atomicfile.SyncDir(s.dir)); err != nil {
		return err
	}
	d.record.Store(&Record{ID: id, Claim: files.Namespace + "/" + files.ClaimName(), Size: files.Size, Thin: true, Plain: true, Live: true})
	if err := d.updateRecord(func(*Record) {}); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.disks[id] = d
	return nil
}

// UnregisteredFiles returns the disks from [Store.KeepFiles] that may have no PersistentVolume yet, sorted by ID. Only a
// volume's actor trims a disk, so a trimmed disk has one.
func (s *Store) UnregisteredFiles() (all []containerfiles.Record, failed error) {
	for _, d := range s.allDisks() {
		file := d.path(unregisteredFile)
		text, err := os.ReadFile(file)
		var files containerfiles.Record
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case err == nil && d.record.Load().Trimmed:
			err = os.Remove(file)
		case err == nil:
			if err = json.Unmarshal(text, &files); err == nil {
				all = append(all, files)
			}
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", file, err))
		}
	}
	slices.SortFunc(all, func(a, b containerfiles.Record) int { return strings.Compare(a.Disk, b.Disk) })
	return all, failed
}
