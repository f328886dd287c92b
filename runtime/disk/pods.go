package disk

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/runtime/disk/mirror"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// User is a pod, and the PVC through which it uses a disk.
type User struct {
	Pod              types.UID
	Namespace, Claim string
	Fenced           bool // the pod's containers are killed when the node's lease expires
}

func (d *disk) fencedFile(pod types.UID) string {
	return filepath.Join(d.path(podsDir), string(pod)+".fenced")
}

// Fenced reports whether every pod that uses a disk was fenced when it got the disk.
func (s *Store) Fenced(id string) bool {
	d := s.lookup(id)
	return !slices.ContainsFunc(s.podsOf(d), func(pod types.UID) bool {
		_, err := os.Stat(d.fencedFile(pod))
		return err != nil
	})
}

// Of returns the ID of the disk that a pod uses for a PVC.
func (s *Store) Of(u User) (id string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if d := s.pods[u.Pod][u.Claim]; d != nil {
		return d.record.Load().ID, true
	}
	return "", false
}

// Use mounts a disk for a pod, at [Store.Path]. If the pod does not use the disk yet, Use calls prepare after
// mounting, and records the pod as a user only if that succeeds.
func (s *Store) Use(id string, u User, prepare func() error) error {
	defer s.watchImages()
	return s.withDisk(id, func(d *disk) error {
		if _, has := s.Of(u); has {
			return s.mount(d)
		}
		if err := s.addUser(d, u, prepare); err != nil {
			return errors.Join(err, s.unmountIfIdle(d))
		}
		s.setPodDisk(u.Pod, u.Claim, d)
		return nil
	})
}

// addUser mounts d, marks it as holding live data, and records the pod in d's pods directory. The caller holds
// d.mu.
func (s *Store) addUser(d *disk, u User, prepare func() error) error {
	if !d.record.Load().Live { // no pod has used the disk yet
		d.interrupt() // an incoming copy must not overwrite the pod's data
	}
	if d.removed { // interrupt releases the lock
		return ErrNotFound
	}
	if err := s.mount(d); err != nil {
		return err
	}
	if err := d.finishReceivedCopy(); err != nil {
		return err
	}
	if err := d.updateRecord(func(r *Record) { r.Live, r.Trimmed, r.Claim = true, false, u.Namespace+"/"+u.Claim }); err != nil {
		return err
	}
	if err := s.reserve(d, d.record.Load().Size); err != nil { // access to the data matters more than the reservation
		s.log.Warn("cannot reserve the space of a volume; using it without a reservation", "claim", d.record.Load().Claim, "error", err)
	}
	s.allocateSpare(d)
	if err := prepare(); err != nil {
		return err
	}
	if u.Fenced {
		if err := os.WriteFile(d.fencedFile(u.Pod), nil, 0o600); err != nil {
			return err
		}
	}
	return atomicfile.WriteSync(filepath.Join(d.path(podsDir), string(u.Pod)), []byte(u.Claim), 0o600)
}

// mount applies a pending expansion, and mounts d.
func (s *Store) mount(d *disk) error {
	if err := d.applyPendingExpansion(); errors.Is(err, errDamaged) {
		return err
	} else if err != nil {
		s.log.Warn("cannot expand a volume; using it at its old size", "claim", d.record.Load().Claim, "error", err)
	}
	return d.backend().mount()
}

// finishReceivedCopy finishes applying the last copy that the disk received from another node.
func (d *disk) finishReceivedCopy() error {
	t, err := tree.Open(d.path(dataDir))
	if err != nil {
		return err
	}
	defer t.Close()
	err = mirror.Receiver{Tree: t, Scratch: tree.Scratch{Dir: d.path(transitDir)}}.Recover()
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return fmt.Errorf("the last copy is intact but does not fit into the volume: increase the PVC's storage request: %w", err)
	}
	return err
}

// Release removes a pod from the users of its disks, and unmounts those that become idle.
func (s *Store) Release(pod types.UID) error {
	s.mu.Lock()
	disks := maps.Clone(s.pods[pod])
	s.mu.Unlock()
	for claim, d := range disks {
		if err := s.withDisk(d.record.Load().ID, func(d *disk) error {
			if err := errors.Join(os.RemoveAll(d.fencedFile(pod)), os.RemoveAll(filepath.Join(d.path(podsDir), string(pod)))); err != nil {
				return err
			}
			s.setPodDisk(pod, claim, nil)
			return s.unmountIfIdle(d)
		}); err != nil {
			return err
		}
	}
	return nil
}

// unmountIfIdle unmounts a disk that no job, reader or pod uses.
func (s *Store) unmountIfIdle(d *disk) error {
	inUse := d.job != nil || d.backup != nil || len(d.readers) > 0 || len(s.podsOf(d)) > 0
	if inUse || d.removed {
		return nil
	}
	if current := d.currentRecord(); current != *d.record.Load() {
		_ = d.updateRecord(func(r *Record) { r.Used, r.Overhead = current.Used, current.Overhead }) // statistics must not block a pod's termination
	}
	return d.backend().unmount()
}

// Pods returns the pods that use any disk.
func (s *Store) Pods() []types.UID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.pods))
}

// Users returns the pods that use the disk id.
func (s *Store) Users(id string) []types.UID {
	return s.podsOf(s.lookup(id))
}

func (s *Store) podsOf(d *disk) (pods []types.UID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for pod, claims := range s.pods {
		for _, used := range claims {
			if used == d {
				pods = append(pods, pod)
			}
		}
	}
	return pods
}

// setPodDisk records the disk that a pod uses for a PVC. A nil d deletes the entry.
func (s *Store) setPodDisk(pod types.UID, claim string, d *disk) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pods[pod] == nil {
		s.pods[pod] = map[string]*disk{}
	}
	if s.pods[pod][claim] = d; d == nil {
		delete(s.pods[pod], claim)
	}
	if len(s.pods[pod]) == 0 {
		delete(s.pods, pod)
	}
}

// loadPods restores the users of d from its pods directory.
func (s *Store) loadPods(d *disk) error {
	files, err := os.ReadDir(d.path(podsDir))
	for _, f := range files {
		if filepath.Ext(f.Name()) != "" { // half written, or a fencedFile
			continue
		}
		claim, readErr := os.ReadFile(filepath.Join(d.path(podsDir), f.Name()))
		s.setPodDisk(types.UID(f.Name()), string(claim), d)
		err = errors.Join(err, readErr)
	}
	return err
}
