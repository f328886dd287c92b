package backup

import (
	"testing"
	"time"

	"github.com/kopia/kopia/repo/maintenance"
)

func TestRescheduleDistrustsJumps(t *testing.T) {
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	s := &maintenance.Schedule{}
	for _, step := range []struct {
		what string
		at   time.Duration
		runs bool
	}{
		{"the first run", 0, true},
		{"a retry", time.Hour, true},
		{"after a holiday", 20 * day, true},
		{"a year ahead", 385 * day, false},
		{"six days later", 391 * day, false},
		{"back again", 27 * day, true},
		{"after two months without power", 87 * day, false},
		{"a week later", 94 * day, true},
		{"set back by a month", 64 * day, true},
	} {
		now := start.Add(step.at)
		if runs := reschedule(s, now).IsZero(); runs != step.runs {
			t.Fatalf("%s: the maintenance runs: %t, want %t", step.what, runs, step.runs)
		}
		for _, run := range s.Runs[maintenance.TaskSnapshotGarbageCollection] {
			if run.End.After(now) {
				t.Errorf("%s: a run of %s is still recorded", step.what, run.End)
			}
		}
		if step.runs { // as Kopia records it
			s.NextFullMaintenanceTime = now.Add(day)
			s.ReportRun(maintenance.TaskSnapshotGarbageCollection, maintenance.RunInfo{End: now, Success: true})
		}
	}
}
