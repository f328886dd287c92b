package guests

import (
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	batchinformers "k8s.io/client-go/informers/batch/v1"
	batchlisters "k8s.io/client-go/listers/batch/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/internal/wallclock"
)

// pastCronJobs protects schedules from timestamps in the future, which a clock that ran ahead leaves behind. The
// CronJob controller would start no Job until that date, so it is shown earlier times instead. The stored times
// remain until the next run: if it is the present clock that is wrong, they keep the last run from being repeated.
type pastCronJobs struct {
	batchinformers.CronJobInformer
	cronClock
	jobs batchlisters.JobLister
}

// Lister implements [batchinformers.CronJobInformer].
func (i pastCronJobs) Lister() batchlisters.CronJobLister {
	return pastCronJobLister{i.CronJobInformer.Lister(), i.cronClock, i.jobs}
}

type pastCronJobLister struct {
	batchlisters.CronJobLister
	cronClock
	jobs batchlisters.JobLister
}

// CronJobs implements [batchlisters.CronJobLister].
func (l pastCronJobLister) CronJobs(namespace string) batchlisters.CronJobNamespaceLister {
	return pastCronJobsIn{l.CronJobLister.CronJobs(namespace), l.cronClock, l.jobs.Jobs(namespace)}
}

type pastCronJobsIn struct {
	batchlisters.CronJobNamespaceLister
	cronClock
	jobs batchlisters.JobNamespaceLister
}

// Get implements [batchlisters.CronJobNamespaceLister].
func (l pastCronJobsIn) Get(name string) (*batchv1.CronJob, error) {
	cron, err := l.CronJobNamespaceLister.Get(name)
	if err != nil {
		return nil, err
	}
	cron = cron.DeepCopy()
	if last := cron.Status.LastScheduleTime; l.isFuture(last) {
		jobs, err := l.jobs.List(labels.Everything())
		if err != nil {
			return nil, err
		}
		last.Time = l.lastKnownRun(cron, jobs)
	}
	for _, t := range []*metav1.Time{&cron.CreationTimestamp, cron.Status.LastSuccessfulTime} {
		if l.isFuture(t) {
			t.Time = l.started.Round(0) // Round(0) strips the monotonic reading, which API timestamps lack
		}
	}
	return cron, nil
}

// lastKnownRun returns the time after which cron's due runs count as missed, if its recorded last run is in the future.
// That is the creation of its newest successful Job from the past: the oldest Jobs are deleted first, so a later success
// would still have its Job. Without one, any run may have happened, and none from before the controller's start is repeated.
func (c cronClock) lastKnownRun(cron *batchv1.CronJob, jobs []*batchv1.Job) time.Time {
	var runs []time.Time
	for _, job := range jobs {
		succeeded := job.Status.CompletionTime != nil
		if succeeded && metav1.IsControlledBy(job, cron) && !c.isFuture(&job.CreationTimestamp) {
			runs = append(runs, job.CreationTimestamp.Time)
		}
	}
	if len(runs) == 0 {
		return c.started.Round(0)
	}
	return slices.MaxFunc(runs, time.Time.Compare)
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
