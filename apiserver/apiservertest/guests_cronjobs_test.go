package apiservertest_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/actors/control/guests"
	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/internal/wallclock/clocktest"
)

// Kubernetes' CronJob controller runs embedded in the agent, as a "guest". These tests cover jumps of the wall
// clock.

// A clock that was ahead leaves dates in the future. They must neither suspend the schedule nor count as the newest
// history.
func TestACronJobRunsAlthoughItsLastRunIsInTheFuture(t *testing.T) {
	batch := apiservertest.StartGuests(t, nil, cronJobGuest()).Client("").BatchV1()
	crons, jobs := batch.CronJobs("default"), batch.Jobs("default")
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	cron, err := crons.Create(t.Context(), &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{Name: "a"}, Spec: batchv1.CronJobSpec{
		Schedule: "@every 1s", Suspend: new(true), SuccessfulJobsHistoryLimit: new(int32(1)),
		JobTemplate: batchv1.JobTemplateSpec{Spec: batchv1.JobSpec{Template: template}},
	}}, metav1.CreateOptions{})
	check(err)
	future := metav1.NewTime(time.Now().AddDate(0, 0, 40))
	cron.Status.LastScheduleTime = &future
	cron, err = crons.UpdateStatus(t.Context(), cron, metav1.UpdateOptions{})
	check(err)
	cron.Spec.Suspend = nil
	_, err = crons.Update(t.Context(), cron, metav1.UpdateOptions{})
	check(err)
	must.Eventually(t, timeout, "a run", func() bool {
		got, err := crons.Get(t.Context(), "a", metav1.GetOptions{})
		return err == nil && len(got.Status.Active) > 0 && got.Status.LastScheduleTime.Time.Before(time.Now())
	})

	owner := []metav1.OwnerReference{*metav1.NewControllerRef(cron, batchv1.SchemeGroupVersion.WithKind("CronJob"))}
	for name, at := range map[string]metav1.Time{"future": future, "present": metav1.Now()} {
		job, err := jobs.Create(t.Context(), &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: name, OwnerReferences: owner}, Spec: cron.Spec.JobTemplate.Spec}, metav1.CreateOptions{})
		check(err)
		job.Status = batchv1.JobStatus{StartTime: &at, CompletionTime: &at, Conditions: []batchv1.JobCondition{
			{Type: batchv1.JobSuccessCriteriaMet, Status: corev1.ConditionTrue}, {Type: batchv1.JobComplete, Status: corev1.ConditionTrue},
		}}
		_, err = jobs.UpdateStatus(t.Context(), job, metav1.UpdateOptions{})
		check(err)
	}
	must.Eventually(t, timeout, "the history limit deletes the Job from the future", func() bool {
		_, err := jobs.Get(t.Context(), "future", metav1.GetOptions{})
		return apierrors.IsNotFound(err)
	})
}

func cronJobGuest() guests.Guest {
	return guests.All[slices.IndexFunc(guests.All, func(g guests.Guest) bool { return g.Name == "cronjob" })]
}

// The controller's timers were computed from the old time, so it must start again.
func TestAClockStepRestartsTheCronJobController(t *testing.T) {
	var clock clocktest.Clock
	var started, running atomic.Int32
	g := cronJobGuest()
	g.Left = func(*journal.State) bool { return true } // keeps it running without a CronJob
	g.New = func(context.Context, guests.Host) (func(context.Context), error) {
		return func(ctx context.Context) {
			started.Add(1)
			running.Add(1)
			<-ctx.Done()
			running.Add(-1)
		}, nil
	}
	actortest.Run(t, guests.New(guests.Config{
		Kernel: actortest.Kernel(&clock), Hub: journal.NewHub(journal.NewState(api.Decode)), Guests: []guests.Guest{g},
		Client: func(context.Context, string) *rest.Config { return &rest.Config{} },
	}), func(k *actortest.Kit) {
		// The controller starts once, and again after each nonzero step. Steps are detected within mailbox.StepCheck.
		for i, step := range []time.Duration{0, 3 * time.Hour, -3 * time.Hour} {
			k.Advance(150 * time.Minute)
			clock.Step(step)
			k.Advance(mailbox.StepCheck)
			if int(started.Load()) != i+1 || running.Load() != 1 {
				t.Errorf("after a step of %s: %d starts and %d running, want %d and 1", step, started.Load(), running.Load(), i+1)
			}
		}
	})
}
