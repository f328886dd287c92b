package raftlog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// stores are what a server has on disk.
type stores struct {
	lock   *os.File
	disk   *diskLog
	kept   *snapshotStore
	ballot *ballot
	mark   *mark

	watermark *watermarkFile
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
	reached, err := verify(o)
	if err != nil {
		return s, err
	}
	if s.watermark, err = openWatermark(o.watermark(), reached, o.Log); err != nil {
		return s, err
	}
	if err := dropReserve(o.Dir); err != nil {
		return s, err
	}
	spares := int((o.Room.Reserve + uint64(o.SegmentSize) - 1) / uint64(o.SegmentSize))
	if s.disk, err = openDiskLog(filepath.Join(o.Dir, logDir), o.SegmentSize, spares, o.Log); err != nil {
		return s, err
	}
	if s.kept, err = openSnapshots(o.Dir, o.Log); err != nil {
		return s, err
	}
	if s.ballot, err = openBallot(filepath.Join(o.Dir, ballotFile), o.Log); err != nil {
		return s, err
	}
	s.ballot.written = s.watermark.ballotWritten
	if s.mark, err = openMark(filepath.Join(o.Dir, appliedFile)); err != nil {
		return s, err
	}
	return s, errors.Join(syncDir(o.Dir), syncDir(filepath.Dir(o.Dir))) // the names of new files
}

// logStore is the log for Raft.
func (s *stores) logStore() watermarkedLog { return watermarkedLog{s.disk, s.watermark, s.kept} }

func (s *stores) closeStores() error {
	var errs []error
	if s.disk != nil {
		errs = append(errs, s.disk.Close())
	}
	if s.ballot != nil {
		errs = append(errs, s.ballot.Close())
	}
	if s.mark != nil {
		errs = append(errs, s.mark.f.Close())
	}
	if s.watermark != nil {
		errs = append(errs, s.watermark.close())
	}
	if s.lock != nil {
		errs = append(errs, s.lock.Close())
	}
	return errors.Join(errs...)
}

// begun tells whether there is a journal. What is left of an attempt to make one
// that did not get to the log's first record is none yet.
func (s *stores) begun() (bool, error) {
	taken, err := s.kept.List()
	if err != nil {
		return false, err
	}
	last, err := s.disk.LastIndex()
	return last > 0 || len(taken) > 0, err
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
