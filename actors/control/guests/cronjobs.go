package guests

import (
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	batchinformers "k8s.io/client-go/informers/batch/v1"
	batchlisters "k8s.io/client-go/listers/batch/v1"

	"github.com/troupe-sh/troupe/internal/wallclock"
)

// pastCronJobs protects schedules from timestamps in the future, which a clock that ran ahead leaves behind. The
// CronJob controller would start no Job until that date, so it is shown its own start time instead. The stored times
// remain until the next run: if it is the present clock that is wrong, they keep the last run from being repeated.
type pastCronJobs struct {
	batchinformers.CronJobInformer
	cronClock
}

// Lister implements [batchinformers.CronJobInformer].
func (i pastCronJobs) Lister() batchlisters.CronJobLister {
	return pastCronJobLister{i.CronJobInformer.Lister(), i.cronClock}
}

type pastCronJobLister struct {
	batchlisters.CronJobLister
	cronClock
}

// CronJobs implements [batchlisters.CronJobLister].
func (l pastCronJobLister) CronJobs(namespace string) batchlisters.CronJobNamespaceLister {
	return pastCronJobsIn{l.CronJobLister.CronJobs(namespace), l.cronClock}
}

type pastCronJobsIn struct {
	batchlisters.CronJobNamespaceLister
	cronClock
}

// Get implements [batchlisters.CronJobNamespaceLister].
func (l pastCronJobsIn) Get(name string) (*batchv1.CronJob, error) {
	cron, err := l.CronJobNamespaceLister.Get(name)
	if err != nil {
		return nil, err
	}
	cron = cron.DeepCopy()
	for _, t := range []*metav1.Time{&cron.CreationTimestamp, cron.Status.LastScheduleTime, cron.Status.LastSuccessfulTime} {
		if l.isFuture(t) {
			t.Time = l.started.Round(0) // Round(0) strips the monotonic reading, which API timestamps lack
		}
	}
	return cron, nil
}

// pastJobs shows the CronJob controller Jobs from the future as the oldest. They would otherwise
// fill the history limit, and each new Job would be deleted as soon as it finishes.
type pastJobs struct {
	batchinformers.JobInformer
	cronClock
}

// Lister implements [batchinformers.JobInformer].
func (i pastJobs) Lister() batchlisters.JobLister {
	return pastJobLister{i.JobInformer.Lister(), i.cronClock}
}

type pastJobLister struct {
	batchlisters.JobLister
	cronClock
}

// Jobs implements [batchlisters.JobLister].
func (l pastJobLister) Jobs(namespace string) batchlisters.JobNamespaceLister {
	return pastJobsIn{l.JobLister.Jobs(namespace), l.cronClock}
}

type pastJobsIn struct {
	batchlisters.JobNamespaceLister
	cronClock
}

// List implements [batchlisters.JobNamespaceLister].
func (l pastJobsIn) List(selector labels.Selector) ([]*batchv1.Job, error) {
	jobs, err := l.JobNamespaceLister.List(selector)
	for i, job := range jobs {
		if l.isFuture(job.Status.StartTime) || l.isFuture(job.Status.CompletionTime) {
			epoch := metav1.Unix(0, 0)
			jobs[i] = job.DeepCopy()
			jobs[i].Status.StartTime, jobs[i].Status.CompletionTime = &epoch, &epoch
		}
	}
	return jobs, err
}

// cronClock is the clock of a CronJob controller.
type cronClock struct {
	now     func() time.Time
	started time.Time
}

func (c cronClock) isFuture(t *metav1.Time) bool {
	return t != nil && wallclock.IsFuture(t.Time, c.now())
}
