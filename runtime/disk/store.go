package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/sys/userns"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/internal/hostfs"
	"github.com/troupe-sh/troupe/internal/usage"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/host"
)

// Errors of a Store, which also returns [tree.ErrNoRoom].
var (
	ErrNotFound = errors.New("the volume is not on this node")
	ErrInUse    = errors.New("the volume is in use by a pod")
)

// Store manages a node's disks. Each method can be retried after a crash at any point.
type Store struct {
	// Watchdog returns the path of the program that runs package watchdog. Set it before the first pause.
	Watchdog func() (string, error)

	dir          string
	cgroupParent string // the parent of the pods' cgroups
	log          *slog.Logger
	plain        bool // new disks are plain directories

	pauseMu sync.Mutex // held while pods are paused; lock before disk.mu
	closed  bool

	spaceMu sync.Mutex // held from checking free space to reserving it; lock after disk.mu

	mu    sync.Mutex // lock after all others
	disks map[string]*disk
	pods  map[types.UID]map[string]*disk // by pod and PVC name

	walks usage.Ledger[string, int] // running calls of ViewInTurn, by disk

	checkScheduled bool // a check of the images is scheduled; under mu
	checkEvery     time.Duration
	detach         Detach // nil until Maintain is called; under mu
}

// Open finds the disks in dir. It mounts none.
func Open(dir, cgroups string, log *slog.Logger) *Store {
	s := &Store{dir: dir, cgroupParent: cgroups, log: log, disks: map[string]*disk{}, pods: map[types.UID]map[string]*disk{}, checkEvery: checkInterval}
	s.plain = userns.RunningInUserNS()
	records, err := Records(dir)
	// Records returns an unreadable record without a size. Such a disk is skipped.
	for _, r := range records {
		if r.Size > 0 {
			d := &disk{dir: filepath.Join(dir, r.ID)}
			d.record.Store(&r)
			s.disks[r.ID] = d
			err = errors.Join(err, s.loadPods(d))
		}
	}
	if len(s.pods) > 0 || s.wasWorkingOnHost() { // the previous agent may have died while pods were paused
		err = errors.Join(err, cgroup.ThawPods(cgroups))
	}
	if err != nil {
		log.Error("some volumes cannot be used", "error", err)
	}
	return s
}

// Path returns the directory of a disk that pods mount.
func (s *Store) Path(id string) string { return filepath.Join(s.dir, id, dataDir) }

func (s *Store) allDisks() []*disk {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.disks))
}

func (s *Store) lookup(id string) *disk {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.disks[id]
}

// List returns the records of all disks with their current usage, sorted by ID.
func (s *Store) List() (all []Record) {
	for _, d := range s.allDisks() {
		all = append(all, d.currentRecord())
	}
	slices.SortFunc(all, func(a, b Record) int { return strings.Compare(a.ID, b.ID) })
	return all
}

// withDisk calls f with the disk id while holding its lock.
func (s *Store) withDisk(id string, f func(*disk) error) error {
	d := s.lookup(id)
	err := ErrNotFound
	if d != nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		if !d.removed {
			err = f(d)
		}
	}
	if err != nil {
		return fmt.Errorf("disk %s: %w", id, err)
	}
	return nil
}

func checkID(id string) error {
	if why := validation.IsDNS1123Subdomain(id); len(why) > 0 {
		return fmt.Errorf("disk %q: %s", id, why[0])
	}
	return nil
}

// CanEnforceSizes reports whether the node can create disks with a size limit.
func (s *Store) CanEnforceSizes() bool { return !s.plain }

// Make creates an empty disk, unless the disk exists. r.Plain is honored only for a thin disk.
func (s *Store) Make(r Record) (Record, error) {
	if err := errors.Join(checkID(r.ID), os.MkdirAll(s.dir, 0o700)); err != nil {
		return r, err
	}
	s.spaceMu.Lock()
	defer s.spaceMu.Unlock()
	d := s.lookup(r.ID)
	if d != nil {
		if _, err := os.Lstat(d.path(recordFile)); errors.Is(err, fs.ErrNotExist) {
			return r, fmt.Errorf("disk %s is still being removed", r.ID)
		}
		return d.currentRecord(), nil
	}
	unlimited := r.Plain && r.Thin
	r.Size, r.Project, r.Plain = persistent.DiskSize(r.Size), 0, s.plain || unlimited
	if !r.Plain {
		r.Project = freeProject(s.dir)
	}
	d = &disk{dir: filepath.Join(s.dir, r.ID)}
	d.record.Store(&r)
	if _, err := os.Lstat(d.path(recordFile)); !errors.Is(err, fs.ErrNotExist) {
		return r, fmt.Errorf("%s exists but is unreadable: repair it, or move its directory, which may hold data, out of the volumes directory", d.path(recordFile))
	}
	if err := errors.Join(erase(d.dir), s.checkFits(d, r.Size), s.checkThinSpace(d)); err != nil {
		return r, err
	}
	if err := d.create(); err != nil {
		return r, errors.Join(err, d.backend().remove(), erase(d.dir))
	}
	if r.Plain && !unlimited {
		s.log.Warn("the size of a volume is not enforced, because the agent runs in a user namespace", "claim", r.Claim)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.disks[r.ID] = d
	return r, nil
}

// create creates the disk's directories and storage. It saves the record last, which marks the disk as complete.
func (d *disk) create() error {
	r, storage := d.record.Load(), d.backend()
	if err := errors.Join(os.MkdirAll(d.path(podsDir), 0o700), os.Mkdir(d.path(transitDir), 0o700)); err != nil {
		return err
	}
	if err := storage.create(r.Size); err != nil {
		return err
	}
	if err := errors.Join(d.reserve(r.Size), storage.mount()); err != nil {
		return err
	}
	data := d.path(dataDir)
	if err := errors.Join(os.Mkdir(data, 0o700), os.Chmod(data, 0o777), atomicfile.SyncDir(data), storage.unmount(), atomicfile.SyncDir(filepath.Dir(d.dir))); err != nil {
		return err
	}
	return d.updateRecord(func(*Record) {})
}

func (d *disk) reserve(size int64) error {
	if d.record.Load().Thin {
		return nil
	}
	return d.backend().reserve(size)
}

// checkFits returns an error if the host lacks the space to reserve size bytes for d.
func (s *Store) checkFits(d *disk, size int64) error {
	if d.record.Load().Thin {
		return nil
	}
	free, err := s.spaceFor(d)
	need := size - d.backend().allocated()
	if err != nil || need <= 0 {
		return err
	}
	if need > free {
		advice := "free disk space"
		if free > 0 { // otherwise, a smaller or thin volume fails too
			advice += " or, if the PVC has no data yet, delete it and re-create it with a smaller request or the annotation " + persistent.ThinAnnotation + `: "true" (x-troupe.thin in a Compose file)`
		}
		return fmt.Errorf("%w for %dMi in %s, where %dMi are left for volumes: %s", tree.ErrNoRoom, need>>20, s.dir, max(free, 0)>>20, advice)
	}
	return nil
}

// spaceFor returns how many more bytes d can take on the host. The result can be negative.
func (s *Store) spaceFor(d *disk) (int64, error) {
	free, spare, err := s.freeSpace()
	free -= spare + spare/5 // the free space at which DiskPressure clears
	// Space that is promised to other disks but not yet allocated is not available either.
	for _, other := range s.allDisks() {
		if r := other.record.Load(); other != d && !r.Thin && !r.Trimmed {
			free -= max(r.Size-other.backend().allocated(), 0)
		}
	}
	return free, err
}

// freeSpace returns the file system's available bytes, and how many of them must stay free.
func (s *Store) freeSpace() (free, spare int64, err error) {
	free, total, err := hostfs.Space(s.dir)
	return free, host.StorageLeast(total), err
}

// StagingDir is for temporary files that are too large for memory. No disk can have its name.
func (s *Store) StagingDir() string { return filepath.Join(s.dir, agentdirs.VolumeStaging) }

// HasRoom fails if writing size bytes to StagingDir would put the node under disk pressure.
func (s *Store) HasRoom(size int64) error {
	_, spare, err := s.freeSpace()
	if err != nil {
		return err
	}
	return tree.Scratch{Dir: s.dir, Spare: spare}.Room(size)
}

func (s *Store) reserve(d *disk, size int64) error {
	s.spaceMu.Lock()
	defer s.spaceMu.Unlock()
	if err := s.checkFits(d, size); err != nil {
		return err
	}
	return d.reserve(size)
}

// Grow expands a disk: immediately if possible, and otherwise before its next mount.
func (s *Store) Grow(id string, size int64) (r Record, err error) {
	size = persistent.DiskSize(size)
	err = s.withDisk(id, func(d *disk) error {
		defer func() { r = d.currentRecord() }()
		if size <= d.record.Load().Size {
			return nil
		}
		if err := s.reserve(d, size); err != nil {
			return err
		}
		if err := d.updateRecord(func(r *Record) { r.Wanted = size }); err != nil {
			return err
		}
		return d.applyPendingExpansion()
	})
	return r, err
}

// applyPendingExpansion grows the disk to Record.Wanted. The expansion stays pending if it needs an unmount.
func (d *disk) applyPendingExpansion() error {
	size := d.record.Load().Wanted
	if size == 0 {
		return nil
	}
	switch err := d.backend().grow(size); {
	case errors.Is(err, errMounted):
		return nil
	case err != nil:
		return err
	}
	return errors.Join(d.reserve(size), d.updateRecord(func(r *Record) { r.Size, r.Wanted = size, 0 }))
}

// Trim returns a disk's unused space to the host, until a pod uses the disk again.
func (s *Store) Trim(id string) error {
	return s.withDisk(id, func(d *disk) error {
		if len(s.podsOf(d)) > 0 {
			return ErrInUse
		}
		if err := errors.Join(d.releaseSpare(), d.backend().mount()); err != nil {
			return err
		}
		return errors.Join(d.backend().trim(), d.updateRecord(func(r *Record) { r.Trimmed = true }), s.unmountIfIdle(d))
	})
}

// Remove removes a disk with its data, if it exists. known is the caller's view of the disk. Remove silently keeps
// a disk that may hold data that the caller is unaware of: a pod has used it although known.Live is false, or it
// has reached a nonzero known.Generation.
func (s *Store) Remove(known Record) error {
	id, keep := known.ID, false
	if err := checkID(id); err != nil {
		return err
	}
	err := s.withDisk(id, func(d *disk) error {
		r := d.record.Load()
		becameLive := r.Live && !known.Live
		reachedGeneration := known.Generation > 0 && r.Generation >= known.Generation
		if keep = becameLive || reachedGeneration; keep {
			return nil
		}
		if d.interrupt(); len(s.podsOf(d)) > 0 {
			return ErrInUse
		}
		for r := range d.readers {
			r.cancel(errRemoved)
		}
		if err := errors.Join(d.backend().remove(), os.RemoveAll(d.path(recordFile))); err != nil {
			return err
		}
		d.removed = true
		d.senderCache.Close()
		// Deleting a directory's files can take minutes, during which s.spaceMu would keep other pods from starting.
		_ = erase(d.dir) // repeated below
		hostfs.CommitFreedSpace(s.dir)
		return nil
	})
	if keep || err != nil && !errors.Is(err, ErrNotFound) {
		return err
	}
	s.spaceMu.Lock() // Make may be creating the disk
	defer s.spaceMu.Unlock()
	s.mu.Lock()
	delete(s.disks, id)
	s.mu.Unlock()
	return erase(filepath.Join(s.dir, id))
}

// erase unmounts and deletes the directory of an incomplete or removed disk.
func erase(dir string) error {
	if leftover := (image{root: filepath.Join(dir, rootDir)}); leftover.mounted() {
		if err := leftover.unmount(); err != nil {
			return err
		}
	}
	return os.RemoveAll(dir)
}
