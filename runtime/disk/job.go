package disk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/disk/mirror"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/watchdog"
)

// Access is how a job uses a disk.
type Access uint8

// The kinds of access.
const (
	Read     Access = iota // read while pods may write
	ReadIdle               // read while no pod uses the disk
	Fill                   // write to a disk that no pod has ever used
	BackUp                 // like Read, but concurrently with a job that has the access Read
)

// ErrInterrupted means that another job or a pod interrupted a job.
var ErrInterrupted = errors.New("interrupted by another operation or by a pod")

// job is a running call of [Store.Work], such as a backup, a restore or a copy between nodes. A disk has at most
// one backup and one other job. A new job cancels those that it conflicts with.
type job struct {
	access Access
	cancel context.CancelCauseFunc
	done   chan struct{}
}

// interrupt cancels jobs until the disk has none. It requires d.mu, and releases it while waiting.
func (d *disk) interrupt() { d.interruptFor(Fill) }

// conflictWith returns a running job that excludes the access, or nil.
func (d *disk) conflictWith(a Access) *job {
	switch {
	case a == Read:
		return d.job
	case a == BackUp && (d.job == nil || d.job.access == Read):
		return d.backup
	}
	return cmp.Or(d.job, d.backup)
}

// slotFor returns the field of d that holds a job with the access.
func (d *disk) slotFor(a Access) **job {
	if a == BackUp {
		return &d.backup
	}
	return &d.job
}

// interruptFor is like interrupt, but spares a job that does not conflict with the access.
func (d *disk) interruptFor(a Access) {
	for j := d.conflictWith(a); j != nil; j = d.conflictWith(a) {
		j.cancel(ErrInterrupted)
		d.mu.Unlock()
		<-j.done
		d.mu.Lock()
	}
}

// Work gives a job access to its mounted disk.
type Work struct {
	Record
	Path     string         // the directory with the volume's files
	Scratch  tree.Scratch   // for temporary files
	Sent     *mirror.Memory // the state that a mirror.Sender keeps between copies
	Received *string        // the version that a mirror.Receiver keeps between copies

	Moment time.Time     // the start of the pause, or of the job if there was no pause
	Paused time.Duration // how long pods were paused

	store   *Store
	disk    *disk
	writers []types.UID // of a host path
}

// Work mounts a disk and runs f as its job, interrupting the running jobs that conflict with it.
func (s *Store) Work(ctx context.Context, id string, a Access, f func(context.Context, *Work) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var d *disk
	if err := s.withDisk(id, func(found *disk) error {
		d = found
		return s.beginJob(d, a, cancel)
	}); err != nil {
		return err
	}
	defer s.endJob(d, a)
	_, spare, err := s.freeSpace()
	if err != nil {
		return err
	}
	if a == Fill && d.record.Load().Thin {
		if err := s.checkThinSpace(d); err != nil {
			return err
		}
		go s.watchThinSpace(ctx, d, cancel)
	}
	err = f(ctx, &Work{
		Record: d.currentRecord(), Path: d.path(dataDir), Scratch: tree.Scratch{Dir: d.path(transitDir), Spare: spare},
		Sent: &d.senderCache, Received: &d.receivedVersion, Moment: time.Now(), store: s, disk: d,
	})
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if a == ReadIdle && len(s.podsOf(d)) > 0 { // a pod began to use the disk during f
		return ErrInUse
	}
	return err
}

// beginJob checks that d allows the access, mounts d and registers the job. The caller holds d.mu.
func (s *Store) beginJob(d *disk, a Access, cancel context.CancelCauseFunc) error {
	if a != Fill || !d.record.Load().Live { // a Fill that is rejected below must not cancel the running job
		d.interruptFor(a)
	}
	switch {
	case d.removed:
		return ErrNotFound
	case a == Fill && d.record.Load().Live:
		return errors.New("the volume already holds live data and cannot be overwritten")
	case a == ReadIdle && len(s.podsOf(d)) > 0:
		return ErrInUse
	}
	err := s.mount(d)
	if err == nil {
		err = d.finishReceivedCopy()
	}
	if err != nil {
		return errors.Join(err, s.unmountIfIdle(d))
	}
	*d.slotFor(a) = &job{a, cancel, make(chan struct{})}
	return nil
}

func (s *Store) endJob(d *disk, a Access) {
	d.mu.Lock()
	defer d.mu.Unlock()
	slot := d.slotFor(a)
	close((*slot).done)
	*slot = nil
	if err := s.unmountIfIdle(d); err != nil {
		s.log.Warn("cannot unmount a volume", "error", err)
	}
}

// SetGeneration durably sets the disk's [Record.Generation].
func (w *Work) SetGeneration(n uint64) error {
	w.disk.mu.Lock()
	defer w.disk.mu.Unlock()
	w.Generation = n
	return w.disk.updateRecord(func(r *Record) { r.Generation = n })
}

// Pause calls f while the pods that use the disk are frozen. After longest, it thaws them and fails.
func (w *Work) Pause(ctx context.Context, longest time.Duration, f func(context.Context) error) (err error) {
	w.store.pauseMu.Lock() // one pause at a time, because a pod may use two disks
	defer w.store.pauseMu.Unlock()
	if w.store.closed {
		return ErrInterrupted
	}
	w.disk.mu.Lock()
	defer w.disk.mu.Unlock()
	groups, err := w.podCgroups()
	if err != nil {
		return err
	}
	tooLong := fmt.Errorf(
		"the latest changes cannot be read within %s, the longest time for which the volume's pods may be paused: raise the PVC annotation troupe.sh/longest-pause", longest)
	if dog := w.store.startWatchdog(longest, groups); dog != nil {
		defer func() {
			fired := dog.Stop()
			if fired && err == nil { // the pods may have run during f
				err = tooLong
			}
		}()
	}
	ctx, cancel := context.WithTimeoutCause(ctx, longest, tooLong)
	defer cancel()
	thawed := make(chan error, 1)
	w.Moment = time.Now()
	for _, group := range groups {
		err = errors.Join(err, cgroup.Freeze(ctx, group))
	}
	context.AfterFunc(ctx, func() { // also if f hangs
		var err error
		for _, group := range groups {
			err = errors.Join(err, cgroup.Thaw(group))
		}
		thawed <- err
	})
	if err == nil {
		err = f(ctx)
	}
	groupsNow, _ := w.podCgroups() // empty after an error
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	} else if !slices.Equal(groupsNow, groups) { // a pod has started or stopped
		err = ErrInterrupted
	}
	cancel() // thaws the pods
	if len(groups) > 0 {
		w.Paused = time.Since(w.Moment)
	}
	return errors.Join(err, <-thawed)
}

// startWatchdog starts a process that thaws groups if the agent fails to. It returns nil if there is nothing to
// pause, or if the process cannot start: a backup matters more than that protection.
func (s *Store) startWatchdog(longest time.Duration, groups []string) (dog *watchdog.Watchdog) {
	if s.Watchdog == nil || len(groups) == 0 {
		return nil
	}
	program, err := s.Watchdog()
	if err == nil {
		dog, err = watchdog.Start(program, longest, groups)
	}
	if err != nil {
		s.log.Warn("pods are paused without a watchdog; if the agent stops, they stay paused until it restarts", "error", err)
	}
	return dog
}

// podCgroups returns the sorted cgroups of the pods that use the disk.
func (w *Work) podCgroups() (groups []string, err error) {
	all, err := cgroup.Pods(w.store.cgroupParent)
	for _, pod := range append(w.store.podsOf(w.disk), w.writers...) {
		if group, ok := all[string(pod)]; ok {
			groups = append(groups, group)
		}
	}
	slices.Sort(groups)
	return groups, err
}

// Close waits for a running pause and prevents new ones. Disks stay mounted.
func (s *Store) Close() {
	s.pauseMu.Lock()
	defer s.pauseMu.Unlock()
	s.closed = true
}

// Closed reports whether Close has been called.
func (s *Store) Closed() bool {
	s.pauseMu.Lock()
	defer s.pauseMu.Unlock()
	return s.closed
}
