package guests

import (
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	batchinformers "k8s.io/client-go/informers/batch/v1"
	batchlisters "k8s.io/client-go/listers/batch/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/internal/wallclock"
)

// pastCronJobs protects schedules from timestamps in the future, which a clock that ran ahead leaves behind. The
// CronJob controller would start no Job until that date, so it is shown earlier times. The stored times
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
	return l.withoutFutureTimes(cron), nil
}

// maxBootLag is how far behind a host's clock can be if it resumes from a saved time, or has the wrong time zone.
const maxBootLag = 24 * time.Hour

// withoutFutureTimes returns a copy of cron in which the controller's start replaces times in the future.
//
// A last run that is far in the future is dropped instead, because it says nothing about the runs that were missed
// before that start. The controller then starts the latest due run, unless its Job exists. A clock that was reset
// starts no run, because it also precedes the CronJob's creation.
func (c cronClock) withoutFutureTimes(cron *batchv1.CronJob) *batchv1.CronJob {
	cron = cron.DeepCopy()
	if last := cron.Status.LastScheduleTime; last != nil && last.Sub(c.now()) > maxBootLag {
		cron.Status.LastScheduleTime = nil
	}
	for _, t := range []*metav1.Time{&cron.CreationTimestamp, cron.Status.LastScheduleTime, cron.Status.LastSuccessfulTime} {
		if c.isFuture(t) {
			t.Time = c.started.Round(0) // Round(0) strips the monotonic reading, which API timestamps lack
		}
	}
	return cron
}

// pastJobs shows the CronJob controller Jobs from the future as the oldest. They would otherwise
// fill the history limit, and each new Job would be deleted as soon as it finishes.
type pastJobs struct {
	batchinformers.JobInformer
	cronClock
}

// Informer implements [batchinformers.JobInformer]. The controller finds a CronJob's Jobs in its index.
func (i pastJobs) Informer() cache.SharedIndexInformer {
	return pastJobInformer{i.JobInformer.Informer(), i.cronClock}
}

type pastJobInformer struct {
	cache.SharedIndexInformer
	cronClock
}

// GetIndexer implements [cache.SharedIndexInformer].
func (i pastJobInformer) GetIndexer() cache.Indexer {
	return pastJobIndexer{i.SharedIndexInformer.GetIndexer(), i.cronClock}
}

type pastJobIndexer struct {
	cache.Indexer
	cronClock
}

// ByIndex implements [cache.Indexer].
func (x pastJobIndexer) ByIndex(index, value string) ([]any, error) {
	jobs, err := x.Indexer.ByIndex(index, value)
	for i, o := range jobs {
		if job := o.(*batchv1.Job); x.isFuture(job.Status.StartTime) || x.isFuture(job.Status.CompletionTime) {
			epoch := metav1.Unix(0, 0)
			job = job.DeepCopy()
			job.Status.StartTime, job.Status.CompletionTime = &epoch, &epoch
			jobs[i] = job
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
