package raftlog

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/internal/hostfs"
)

// stores holds a server's open files.
type stores struct {
	lock      *os.File
	wal       *diskLog
	snapshots *snapshotStore
	stable    *stableStore      // Raft's term and vote, in ballotFile
	applied   *appliedIndexFile // the last applied index, for replay at startup

	watermark *watermarkFile // durable progress, to detect data loss
}

// Names in the journal's directory.
const (
	lockName    = "lock"
	logDir      = "log"
	ballotFile  = "ballot"
	appliedFile = "applied"
)

func openStores(o Options) (s stores, err error) {
	defer func() {
		if err != nil {
			err = errors.Join(err, s.closeStores())
		}
	}()
	if s.lock, err = lockFile(filepath.Join(o.Dir, lockName)); err != nil {
		return s, err
	}
	overwriteInPlace(o.Dir, o.Log)
	mark, err := verifyAndRepair(o)
	if err != nil {
		return s, err
	}
	if s.watermark, err = openWatermark(o.watermarkPath(), mark, o.Log); err != nil {
		return s, err
	}
	if err := removeLegacyReserve(o.Dir); err != nil {
		return s, err
	}
	// Preallocate enough log segments to cover the reserve for a full disk.
	spares := int((o.Room.Reserve + uint64(o.SegmentSize) - 1) / uint64(o.SegmentSize)) // rounded up
	if s.wal, err = openDiskLog(filepath.Join(o.Dir, logDir), o.SegmentSize, spares, o.Log); err != nil {
		return s, err
	}
	if s.snapshots, err = openSnapshots(o.Dir, o.Log); err != nil {
		return s, err
	}
	if s.stable, err = openStableStore(filepath.Join(o.Dir, ballotFile), o.Log); err != nil {
		return s, err
	}
	s.stable.onWrite = s.watermark.ballotWritten
	if s.applied, err = openAppliedIndex(filepath.Join(o.Dir, appliedFile)); err != nil {
		return s, err
	}
	return s, errors.Join(atomicfile.SyncDir(o.Dir), atomicfile.SyncDir(filepath.Dir(o.Dir))) // persist new directory entries
}

// overwriteInPlace makes preallocation work on Btrfs, for an empty file or the new files of a directory. Otherwise,
// appending to a partly written block needs free space.
func overwriteInPlace(path string, log *slog.Logger) {
	if err := hostfs.DisableCopyOnWrite(path); err != nil {
		log.Warn("journal: writes will fail if the disk fills up", "error", err)
	}
}

// logStore is the log for Raft.
func (s *stores) logStore() watermarkedLog { return watermarkedLog{s.wal, s.watermark, s.snapshots} }

func (s *stores) closeStores() error {
	var errs []error
	if s.wal != nil {
		errs = append(errs, s.wal.Close())
	}
	if s.stable != nil {
		errs = append(errs, s.stable.Close())
	}
	if s.applied != nil {
		errs = append(errs, s.applied.f.Close())
	}
	if s.watermark != nil {
		errs = append(errs, s.watermark.close())
	}
	if s.lock != nil {
		errs = append(errs, s.lock.Close())
	}
	return errors.Join(errs...)
}

// hasState reports whether a log entry or snapshot exists. A bootstrap that was interrupted before its
// first entry does not count.
func (s *stores) hasState() (bool, error) {
	metas, err := s.snapshots.List()
	if err != nil {
		return false, err
	}
	last, err := s.wal.LastIndex()
	return last > 0 || len(metas) > 0, err
}

// lockFile keeps a second process out of the directory.
func lockFile(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return nil, errors.Join(fmt.Errorf("in use by another agent (%s): stop that agent, or use a separate directory: %w", path, err), f.Close())
	}
	return f, nil
}
