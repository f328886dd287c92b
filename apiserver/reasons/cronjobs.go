package reasons

import (
	"context"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubernetes/pkg/util/parsers"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

// This file explains CronJobs for "troupe why": suspension, missed runs and failed Jobs.

const (
	runStartTimeout = 30 * time.Second // a run that starts no Job within it counts as missed
	// minJobTTL is the ttlSecondsAfterFinished below which a Job can be gone before its CronJob records its success.
	minJobTTL = 10
)

// refineCronJob adds a suspension, a stuck or failed Job, or a missed run to r, the explanation of cron.
func (d *diagnosis) refineCronJob(ctx context.Context, r *messages.Reason, cron *batchv1.CronJob) {
	if ptr.Deref(cron.Spec.Suspend, false) {
		why.SetState(r, stateWaiting, "Suspended")
		why.Append(r, ", and starts no Jobs until spec.suspend is false")
		return
	}
	isStuck := func(c *messages.Reason) bool {
		c = rolledUp(c) // updates c from its own causes
		return c.State == stateStuck && needsAttention(c)
	}
	if slices.ContainsFunc(r.Causes, isStuck) {
		why.SetState(r, stateStuck, "JobStuck")
		why.SetText(r, phrase.Plain("has a Job that is stuck"))
		return
	}
	job := d.lastFailedJob(cron)
	if failure := runFailure(cron, d.now); failure != nil && (job == nil || failure.Code == "RunMissed") {
		r.State = failure.State
		r.Code = failure.Code
		r.Severity = failure.Severity
		r.Since = failure.Since
		why.SetText(r, why.TextOf(failure))
	}
	if job != nil {
		addProblem(r, "JobFailed", "its last Job failed", d.explainFailing(ctx, api.KeyOf(job))...)
	}
}

// cronJobSuspect reports whether a CronJob may have a problem, so that the list of problems must examine it.
func (q *inquiry) cronJobSuspect(cron *batchv1.CronJob) bool {
	return ptr.Deref(cron.Spec.Suspend, false) || len(cron.Status.Active) > 0 || q.lastFailedJob(cron) != nil || runFailure(cron, q.now) != nil
}

// runFailure returns nil unless the status of a CronJob shows that a due run did not start or did
// not succeed. Runs that were due before its last change do not count, because the schedule may be new.
func runFailure(cron *batchv1.CronJob, now time.Time) *messages.Reason {
	text := cron.Spec.Schedule
	if zone := cron.Spec.TimeZone; zone != nil && !strings.Contains(text, "TZ") {
		text = "TZ=" + *zone + " " + text
	}
	schedule, err := parsers.ParseCronScheduleWithPanicRecovery(text)
	if err != nil {
		return why.Stuck("NeverScheduled", "has an unusable schedule (%s): correct its schedule or timeZone", phrase.Plain(err))
	}
	started := ptr.Deref(cron.Status.LastScheduleTime, metav1.Time{}).Time
	succeeded := ptr.Deref(cron.Status.LastSuccessfulTime, metav1.Time{}).Time
	nextRun := func(after time.Time) time.Time { return schedule.Next(latest(after, lastWrite(cron)).Local()) }
	successMayGoUnrecorded := ptr.Deref(cron.Spec.JobTemplate.Spec.TTLSecondsAfterFinished, minJobTTL) < minJobTTL
	switch due := nextRun(started); {
	case due.IsZero():
		return why.Warn(why.Stuck("NeverScheduled", "never runs, because no date matches its schedule %q: correct the schedule, or suspend the CronJob", cron.Spec.Schedule))
	case now.Sub(due) > runStartTimeout:
		return why.Since(why.Warn(why.Waiting("RunMissed", "did not start the run that was due at %s%s", runTime(due), missedBecause(cron))), due, time.Time{})
	case !succeeded.Before(started) || started.After(now) || successMayGoUnrecorded:
		// The last run has succeeded, or the status cannot show a failure: its time is in the future, or the Job may
		// have been deleted before its success was recorded.
		return nil
	case len(cron.Status.Active) == 0:
		r := why.Stuck("RunFailed", "has recorded no success for its run of %s: to see why, keep failed Jobs with failedJobsHistoryLimit and ttlSecondsAfterFinished", runTime(started))
		return why.Since(r, started, time.Time{})
	case !nextRun(nextRun(succeeded)).After(started): // the active run is at least the second since the last success
		r := why.Waiting("RunUnfinished", "has started another run, but none has succeeded since the one due at %s: check whether its Jobs fail, hang, or outlast the interval (concurrencyPolicy is %s)", runTime(nextRun(succeeded)), cron.Spec.ConcurrencyPolicy)
		return why.Since(why.Warn(r), nextRun(succeeded), time.Time{})
	}
	return nil
}

func runTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 MST") }

func missedBecause(cron *batchv1.CronJob) string {
	switch {
	case cron.Spec.ConcurrencyPolicy == batchv1.ForbidConcurrent && len(cron.Status.Active) > 0:
		return ", because Job " + cron.Status.Active[0].Name + " is still running and concurrencyPolicy is Forbid: delete that Job if it hangs, and set activeDeadlineSeconds"
	case cron.Spec.StartingDeadlineSeconds != nil:
		return ": check whether its startingDeadlineSeconds is too short, or a quota or policy rejects its Jobs"
	}
	return ": check whether a quota or policy rejects its Jobs"
}

// lastFailedJob returns the CronJob's most recent failed Job, unless a later one has succeeded.
func (q *inquiry) lastFailedJob(cron *batchv1.CronJob) *batchv1.Job {
	failed := slices.DeleteFunc(owned[*batchv1.Job](q.snapshot, cron, "jobs.batch"), func(j *batchv1.Job) bool { return !jobHas(j, batchv1.JobFailed) })
	if len(failed) == 0 || q.isOutdatedFailure(newest(failed)) {
		return nil
	}
	return newest(failed)
}

// isOutdatedFailure reports whether o is a failed Job whose CronJob has had a successful run since.
func (q *inquiry) isOutdatedFailure(o api.Object) bool {
	job, ok := o.(*batchv1.Job)
	if !ok || !jobHas(job, batchv1.JobFailed) {
		return false
	}
	cron, ok := q.object(q.topOwner(api.KeyOf(job))).(*batchv1.CronJob)
	if !ok || !q.viewer.CanRead(api.KeyOf(cron)) {
		return false
	}
	failed := job.CreationTimestamp.Time
	for _, c := range job.Status.Conditions {
		failed = latest(failed, c.LastTransitionTime.Time)
	}
	if at := cron.Status.LastSuccessfulTime; at != nil && at.After(failed) && !at.After(q.now) {
		return true
	}
	return slices.ContainsFunc(owned[*batchv1.Job](q.snapshot, cron, "jobs.batch"), func(other *batchv1.Job) bool {
		return jobHas(other, batchv1.JobComplete) && other.CreationTimestamp.After(job.CreationTimestamp.Time)
	})
}
