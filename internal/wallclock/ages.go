package wallclock

import (
	"errors"
	"iter"
	"os"
	"time"
)

// FileAges measures the ages of a directory's entries in the time that the agent has been running.
// A boot with the clock ahead looks like downtime, so neither downtime nor jumps of the clock count.
//
// An entry's stored age is the directory's modification time minus its own.
type FileAges struct {
	dir            string
	dirModTime     time.Time // the directory's modification time; Round(0) keeps it free of a monotonic reading
	clockAtModTime time.Time // the reading of the clock that corresponds to dirModTime
}

// OpenFileAges must be called before any change to dir, which need not exist.
func OpenFileAges(dir string, now time.Time) *FileAges {
	a := &FileAges{dir: dir, dirModTime: now.Round(0), clockAtModTime: now}
	if info, err := os.Stat(dir); err == nil {
		a.dirModTime = info.ModTime()
	}
	return a
}

// Since converts an entry's modification time to the reading of the clock from which its age counts.
func (a *FileAges) Since(modified time.Time) time.Time {
	storedOffset := min(modified.Sub(a.dirModTime), 0) // an entry that is newer than the directory has the age 0
	return a.clockAtModTime.Add(storedOffset)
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
	// dirModTime has no monotonic reading (Round(0) strips it) and clockAtModTime has one, so shift is the
	// downtime plus the clock's jumps. The entries' times must move by as much to preserve their ages.
	if shift := now.Sub(a.dirModTime) - now.Sub(a.clockAtModTime); shift.Abs() > time.Minute {
		if shift < 0 { // move the directory first, so that an interruption cannot age the entries
			touch(a.dir, now)
		}
		for path, since := range entries {
			// since, expressed in the current setting of the wall clock.
			touch(path, now.Add(since.Sub(now)))
		}
	}
	touch(a.dir, now)
	a.dirModTime, a.clockAtModTime = now.Round(0), now
	return err
}
