package persistentvolumes

import (
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
)

// FetchImages returns once node has the images of a pod that runs elsewhere.
type FetchImages func(ctx context.Context, node string, p *corev1.Pod) error

// awaitsImages reports whether job has yet to fetch images. That comes before the first copy, because what the pods
// write after that copy is sent while they are stopped.
func (v *volume) awaitsImages(job *persistent.Job) bool {
	if job.Verb != persistent.Move || job.ImagesFetched || job.Filled {
		return false
	}
	return v.fetchImages != nil && len(v.readyPods()) > 0
}

// readyPods returns the pods that a move would interrupt. A pod that cannot start, perhaps for lack of its image,
// must not prevent the move.
func (v *volume) readyPods() []*corev1.Pod {
	return slices.DeleteFunc(v.scheduledPods(), func(p *corev1.Pod) bool {
		return !podutil.IsPodReady(p) || p.DeletionTimestamp != nil
	})
}

// fetchImagesFor has the job's target node fetch the images. If it cannot, the job fails while the pods still run.
func (v *volume) fetchImagesFor(job *persistent.Job) []command.Change {
	node, pods := job.Next.Node, v.readyPods()
	done, op := ensureTask(&v.tasks, requesting, job.ID+"images", func(ctx context.Context) (*struct{}, error) {
		for _, p := range pods {
			if err := v.fetchImages(ctx, node, p); err != nil {
				// Unavailable has the task retried, because many errors of registries are transient.
				return nil, nodeError{node, status.Newf(codes.Unavailable, "cannot fetch the images of pod %s: %v; correct that, or stop the pod first", p.Name, err)}
			}
		}
		return &struct{}{}, nil
	})
	if done == nil {
		return v.failIfPermanent(op)
	}
	job.ImagesFetched = true
	return v.saveStatus()
}
