package guests

import (
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The controller starts the latest run that is due after the time that it is shown.
func TestFromWhenACronJobCatchesUp(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	clock := cronClock{now: func() time.Time { return now }, started: now}
	cron := &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{UID: "1"}}
	succeeded := func(fromNow time.Duration) *batchv1.Job {
		job := &batchv1.Job{}
		job.OwnerReferences = []metav1.OwnerReference{{UID: cron.UID, Controller: new(true)}}
		job.CreationTimestamp = metav1.NewTime(now.Add(fromNow))
		job.Status.CompletionTime = &job.CreationTimestamp
		return job
	}
	failed, unrelated := succeeded(-day), succeeded(-day)
	failed.Status.CompletionTime = nil
	unrelated.OwnerReferences = nil
	for _, c := range []struct {
		name string
		jobs []*batchv1.Job
		want time.Duration // from now
	}{
		{"the clock was a year ahead", []*batchv1.Job{succeeded(-2 * day), succeeded(-3 * day), succeeded(365 * day)}, -2 * day},
		{"the clock is ten days behind", []*batchv1.Job{succeeded(9 * day), succeeded(10 * day)}, 0},
		{"the successful Jobs were deleted", []*batchv1.Job{failed, unrelated}, 0},
	} {
		if got := clock.lastKnownRun(cron, c.jobs).Sub(now); got != c.want {
			t.Errorf("%s: catches up from %s, want %s", c.name, got, c.want)
		}
	}
}
