package wallclock

import (
	"errors"
	"iter"
	"os"
	"time"
)

// FileAges measures the ages of a directory's entries in the time that the agent has been running.
// A boot with the clock ahead looks like downtime, so neither downtime nor steps count.
//
// An entry's stored age is the directory's modification time minus its own.
type FileAges struct {
	dir   string
	stamp time.Time // the directory's modification time
	at    time.Time // the reading of the clock that corresponds to stamp
}

// OpenFileAges must be called before any change to dir, which need not exist.
func OpenFileAges(dir string, now time.Time) *FileAges {
	a := &FileAges{dir: dir, stamp: now.Round(0), at: now}
	if info, err := os.Stat(dir); err == nil {
		a.stamp = info.ModTime()
	}
	return a
}

// Since converts an entry's modification time to the reading of the clock from which its age counts.
func (a *FileAges) Since(modified time.Time) time.Time {
	return a.at.Add(min(modified.Sub(a.stamp), 0))
}

// Save stores the ages for the next agent. entries yields each path with the time from which its
// age counts. An interrupted Save can leave entries younger, but not older.
func (a *FileAges) Save(now time.Time, entries iter.Seq2[string, time.Time]) error {
	var err error
	touch := func(path string, t time.Time) {
		if failure := os.Chtimes(path, t, t); err == nil && !errors.Is(failure, os.ErrNotExist) {
			err = failure
		}
	}
	if shift := now.Sub(a.stamp) - now.Sub(a.at); shift.Abs() > time.Minute {
		if shift < 0 {
			touch(a.dir, now)
		}
		for path, since := range entries {
			touch(path, now.Add(since.Sub(now)))
		}
	}
	touch(a.dir, now)
	a.stamp, a.at = now.Round(0), now
	return err
}
