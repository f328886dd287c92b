package guests

import (
	"context"
	"sync"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	batchinformers "k8s.io/client-go/informers/batch/v1"
	"k8s.io/client-go/kubernetes"
	batchclient "k8s.io/client-go/kubernetes/typed/batch/v1"
	batchlisters "k8s.io/client-go/listers/batch/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/internal/wallclock"
)

// timedJobs is a Job informer that keeps a jump of the wall clock from expiring a Job's time limit:
// activeDeadlineSeconds until the Job finishes, and then ttlSecondsAfterFinished. Kubernetes' controllers
// compare both with the wall clock and accept no other clock. So timedJobs measures each limit with a
// [wallclock.Countdown], and returns copies of Jobs that are adjusted to expire with it.
type timedJobs struct {
	batchinformers.JobInformer
	now func() time.Time

	mu         sync.Mutex
	countdowns map[cache.ObjectName]wallclock.Countdown
}

func newTimedJobs(h Host) (*timedJobs, error) {
	t := &timedJobs{JobInformer: h.Informers.Batch().V1().Jobs(), now: h.Now, countdowns: map[cache.ObjectName]wallclock.Countdown{}}
	_, err := t.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: t.observe, UpdateFunc: func(_, job any) { t.observe(job) }, DeleteFunc: t.forget,
	})
	return t, err
}

// limitStart returns the field from which job's limit counts, or nil if job has not started.
func limitStart(job *batchv1.Job) (since *metav1.Time, finished bool) {
	for i, c := range job.Status.Conditions {
		if (c.Type == batchv1.JobComplete || c.Type == batchv1.JobFailed) && c.Status == corev1.ConditionTrue {
			return &job.Status.Conditions[i].LastTransitionTime, true
		}
	}
	return job.Status.StartTime, false
}

func (t *timedJobs) observe(object any) {
	job := object.(*batchv1.Job)
	if since, _ := limitStart(job); !since.IsZero() {
		c := t.countdown(job, since)
		t.mu.Lock()
		defer t.mu.Unlock()
		t.countdowns[cache.MetaObjectToName(job)] = *c
	}
}

func (t *timedJobs) forget(object any) {
	if name, err := cache.DeletionHandlingObjectToName(object); err == nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.countdowns, name)
	}
}

// countdown returns an up-to-date copy. Only the informer's handlers write to countdowns, so that
// a controller's late read cannot leave an entry for a deleted Job.
func (t *timedJobs) countdown(job *batchv1.Job, since *metav1.Time) *wallclock.Countdown {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.countdowns[cache.MetaObjectToName(job)]
	c.Observe(since.Time, t.now())
	return &c
}

// adjust changes the result of a Get. The changes are never stored: the controllers write only
// the status, and only that of unfinished Jobs.
func (t *timedJobs) adjust(job *batchv1.Job, err error) (*batchv1.Job, error) {
	if err != nil || job.Spec.TTLSecondsAfterFinished == nil && job.Spec.ActiveDeadlineSeconds == nil {
		return job, err
	}
	job = job.DeepCopy()
	ttl, deadline := job.Spec.TTLSecondsAfterFinished, job.Spec.ActiveDeadlineSeconds
	switch since, finished := limitStart(job); {
	case since.IsZero():
	case finished && ttl != nil:
		since.Time = t.countdown(job, since).Start(time.Duration(*ttl) * time.Second) // since points into the copied Job
	case !finished && deadline != nil:
		// The start time is in the status, which is written back, so extend the deadline instead: by the time
		// that has passed on the wall clock but not on the countdown. Round(0) strips any monotonic reading.
		start := t.countdown(job, since).Start(time.Duration(*deadline) * time.Second)
		now := t.now()
		uncounted := now.Sub(since.Round(0)) - now.Sub(start)
		*deadline += int64(uncounted.Round(time.Second) / time.Second)
	}
	return job, nil
}

// Lister implements [batchinformers.JobInformer].
func (t *timedJobs) Lister() batchlisters.JobLister { return timedJobLister{t.JobInformer.Lister(), t} }

type timedJobLister struct {
	batchlisters.JobLister
	jobs *timedJobs
}

// Jobs implements [batchlisters.JobLister].
func (l timedJobLister) Jobs(namespace string) batchlisters.JobNamespaceLister {
	return timedJobsIn{l.JobLister.Jobs(namespace), l.jobs}
}

type timedJobsIn struct {
	batchlisters.JobNamespaceLister
	jobs *timedJobs
}

// Get implements [batchlisters.JobNamespaceLister].
func (l timedJobsIn) Get(name string) (*batchv1.Job, error) {
	return l.jobs.adjust(l.JobNamespaceLister.Get(name))
}

// timedClient is for the TTL controller, which reads a Job again from the API before it deletes the Job.
type timedClient struct {
	kubernetes.Interface
	jobs *timedJobs
}

// BatchV1 implements [kubernetes.Interface].
func (c timedClient) BatchV1() batchclient.BatchV1Interface {
	return timedBatchClient{c.Interface.BatchV1(), c.jobs}
}

type timedBatchClient struct {
	batchclient.BatchV1Interface
	jobs *timedJobs
}

// Jobs implements [batchclient.BatchV1Interface].
func (c timedBatchClient) Jobs(namespace string) batchclient.JobInterface {
	return timedJobClient{c.BatchV1Interface.Jobs(namespace), c.jobs}
}

type timedJobClient struct {
	batchclient.JobInterface
	jobs *timedJobs
}

// Get implements [batchclient.JobInterface].
func (c timedJobClient) Get(ctx context.Context, name string, options metav1.GetOptions) (*batchv1.Job, error) {
	return c.jobs.adjust(c.JobInterface.Get(ctx, name, options))
}
