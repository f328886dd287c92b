package apiservertest_test

import (
	"slices"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	batchclient "k8s.io/client-go/kubernetes/typed/batch/v1"

	"github.com/troupe-sh/troupe/actors/control/guests"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
)

// startWithMisdatedJobs starts a guest (an embedded Kubernetes controller) that finds three Jobs.
// "long" has a limit of an hour and
// "short" of a second, and both appear to be 40 days old. "future" has a second, and is dated 40 days ahead.
func startWithMisdatedJobs(t *testing.T, guest string, fill func(job *batchv1.Job, at metav1.Time, seconds int32)) batchclient.JobInterface {
	g := guests.All[slices.IndexFunc(guests.All, func(g guests.Guest) bool { return g.Name == guest })]
	g.Kinds = []string{"leases.coordination.k8s.io"} // so that it starts only at createLease
	client := apiservertest.StartGuests(t, nil, g).Client("")
	jobs := client.BatchV1().Jobs("default")
	for name, c := range map[string]struct{ days, seconds int }{"long": {-40, 3600}, "short": {-40, 1}, "future": {40, 1}} {
		job := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: batchv1.JobSpec{Template: template}}
		fill(job, metav1.NewTime(time.Now().AddDate(0, 0, c.days)), int32(c.seconds))
		created, err := jobs.Create(t.Context(), job, metav1.CreateOptions{})
		if err == nil {
			created.Status = job.Status
			_, err = jobs.UpdateStatus(t.Context(), created, metav1.UpdateOptions{})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	createLease(t, client)
	return jobs
}

func TestAWrongClockDoesNotMoveAJobsTTL(t *testing.T) {
	jobs := startWithMisdatedJobs(t, "ttl", func(job *batchv1.Job, at metav1.Time, seconds int32) {
		job.Spec.TTLSecondsAfterFinished = &seconds
		job.Status = batchv1.JobStatus{StartTime: &at, CompletionTime: &at, Conditions: []batchv1.JobCondition{
			{Type: batchv1.JobSuccessCriteriaMet, Status: corev1.ConditionTrue}, {Type: batchv1.JobComplete, Status: corev1.ConditionTrue, LastTransitionTime: at},
		}}
	})
	for _, name := range []string{"short", "future"} {
		must.Eventually(t, timeout, name+" is deleted", func() bool {
			_, err := jobs.Get(t.Context(), name, metav1.GetOptions{})
			return apierrors.IsNotFound(err)
		})
		if job, err := jobs.Get(t.Context(), "long", metav1.GetOptions{}); err != nil || job.DeletionTimestamp != nil {
			t.Fatalf("the Job with a long TTL was deleted: %v", err)
		}
	}
}

func TestAWrongClockDoesNotMoveAJobsDeadline(t *testing.T) {
	jobs := startWithMisdatedJobs(t, "job", func(job *batchv1.Job, at metav1.Time, seconds int32) {
		job.Spec.ActiveDeadlineSeconds, job.Status.StartTime = new(int64(seconds)), &at
	})
	get := func(name string) *batchv1.Job {
		job, err := jobs.Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return job
	}
	exceeded := func(name string) bool {
		return slices.ContainsFunc(get(name).Status.Conditions, func(c batchv1.JobCondition) bool { return c.Reason == batchv1.JobReasonDeadlineExceeded })
	}
	must.Eventually(t, timeout, "the controller has written a status", func() bool { return get("long").Status.Active > 0 || exceeded("long") })
	if seconds := *get("long").Spec.ActiveDeadlineSeconds; exceeded("long") || seconds != 3600 {
		t.Fatalf("the deadline of 3600 s is now %d s, exceeded: %t", seconds, exceeded("long"))
	}
	must.Eventually(t, timeout, "the short deadlines expire", func() bool { return exceeded("short") && exceeded("future") })
}
