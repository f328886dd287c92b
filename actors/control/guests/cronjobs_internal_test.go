package guests

import (
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// The controller starts the latest run that is due after lastScheduleTime or, without one, after the creation.
func TestFromWhenACronJobCatchesUp(t *testing.T) {
	const year = 365 * 24 * time.Hour
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	clock := cronClock{now: func() time.Time { return now }, started: now}
	for _, c := range []struct {
		name                   string
		created, lastRun, want time.Duration // from now
	}{
		{"a correct clock", -year, -time.Hour, -time.Hour},
		{"the clock was a year ahead", -year, year, -year},
		{"a boot with the last saved time", -year, time.Hour, 0},
		{"a boot with a reset clock", year, 2 * year, 0},
	} {
		cron := &batchv1.CronJob{}
		cron.CreationTimestamp = metav1.NewTime(now.Add(c.created))
		cron.Status.LastScheduleTime = new(metav1.NewTime(now.Add(c.lastRun)))
		shown := clock.withoutFutureTimes(cron)
		if got := ptr.Deref(shown.Status.LastScheduleTime, shown.CreationTimestamp).Sub(now); got != c.want {
			t.Errorf("%s: catches up from %s, want %s", c.name, got, c.want)
		}
	}
}
