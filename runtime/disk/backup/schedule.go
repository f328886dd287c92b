package backup

import (
	"slices"
	"time"

	"github.com/kopia/kopia/repo/maintenance"

	"github.com/troupe-sh/troupe/internal/wallclock"
)

// This file reads and corrects the schedule that Kopia stores in a repository. Each run begins by setting the next full
// run a day ahead, and the next quick run an hour ahead.

// lastRun returns when the garbage was last collected.
func lastRun(s *maintenance.Schedule, now time.Time) (last time.Time) {
	for _, run := range s.Runs[maintenance.TaskSnapshotGarbageCollection] {
		if run.Success && run.End.After(last) && !wallclock.IsFuture(run.End, now) {
			last = run.End
		}
	}
	return last
}

// isOwnerActive reports whether a run has begun within takeoverAfter.
func isOwnerActive(s *maintenance.Schedule, now time.Time) bool {
	return now.Sub(s.NextQuickMaintenanceTime).Abs() < takeoverAfter
}

// reschedule removes from s what a clock that was ahead has recorded, and starts the delay after a suspicious gap. It
// returns the end of that delay, or zero if the maintenance can run now.
func reschedule(s *maintenance.Schedule, now time.Time) (resumes time.Time) {
	for task, runs := range s.Runs {
		s.Runs[task] = slices.DeleteFunc(runs, func(run maintenance.RunInfo) bool { return wallclock.IsFuture(run.End, now) })
	}
	next := s.NextFullMaintenanceTime
	switch {
	case next.IsZero() || wallclock.IsFuture(next, now.Add(gapDelay+day)):
		next = now
	case now.Sub(next) > suspiciousGap:
		next = now.Add(gapDelay + day)
	}
	s.NextFullMaintenanceTime = next
	if earliest := next.Add(-day); wallclock.IsFuture(earliest, now) { // the leader repeats a failed run within the day
		return earliest
	}
	return time.Time{}
}
