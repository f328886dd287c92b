package sdk

import (
	"context"
	"errors"
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/rollouts"
)

var (
	// ErrRolloutFailed means that a rollout exceeded its progress deadline or was rolled back.
	ErrRolloutFailed = errors.New("rollout failed")
	// ErrJobFailed means that a Job has failed, and starts no more pods.
	ErrJobFailed = errors.New("job failed")
)

// WaitRollout waits until a Deployment, StatefulSet or DaemonSet runs only its current pod template, and
// all those pods are available. A StatefulSet's partition limits which pods must be updated.
//
// It returns [ErrRolloutFailed] after an automatic rollback, or when a Deployment exceeds its progress
// deadline, and [ErrNotFound] if the object is missing or is deleted. Timeouts and permissions are as for
// [Objects.Wait].
func (o Objects[T]) WaitRollout(ctx context.Context, name string) (T, error) {
	return o.waitForExisting(ctx, name, func(object T) (string, error) { return rolloutObstacle(o.kind.Kind, object) })
}

// WaitJob waits for the outcome of a Job, and returns the Job if it is complete. It returns [ErrJobFailed]
// with the reason if the Job has failed, and [ErrNotFound] if it is missing or is deleted. Timeouts and
// permissions are as for [Objects.Wait].
func (c *Client) WaitJob(ctx context.Context, namespace, name string) (*batchv1.Job, error) {
	return For[*batchv1.Job](c).Namespace(namespace).waitForExisting(ctx, name, jobObstacle)
}

// waitForExisting is waitFor for an object that must exist.
func (o Objects[T]) waitForExisting(ctx context.Context, name string, check func(T) (obstacle string, err error)) (T, error) {
	return o.waitFor(ctx, name, func(object T, exists bool) (string, error) {
		if !exists {
			return "", classifiedf(ErrNotFound, "%s: %s", o.describeCall("wait for", name), objectMissing)
		}
		return check(object)
	})
}

func jobObstacle(job *batchv1.Job) (string, error) {
	for _, c := range job.Status.Conditions {
		switch {
		case c.Status != corev1.ConditionTrue:
		case c.Type == batchv1.JobComplete:
			return "", nil
		case c.Type == batchv1.JobFailed:
			return "", classifiedf(ErrJobFailed, "job %q has failed: %s: %s", job.Name, c.Reason, c.Message)
		}
	}
	if ptr.Deref(job.Spec.Suspend, false) {
		return "the Job is suspended", nil
	}
	return fmt.Sprintf("the Job has %d active, %d succeeded and %d failed pods", job.Status.Active, job.Status.Succeeded, job.Status.Failed), nil
}

// rolloutProgress is what the statuses of all workload kinds have in common.
type rolloutProgress struct {
	observedGeneration int64

	desired, existing, updated, available int32

	partition int32 // pods that keep the old template
}

func rolloutObstacle(kind string, object Object) (string, error) {
	p, err := progressOf(object)
	if err != nil {
		return "", err
	}
	if err := rollouts.Failure(kind, object); err != nil {
		return "", classified{err, ErrRolloutFailed}
	}
	switch toUpdate := p.desired - p.partition; {
	case p.observedGeneration < object.GetGeneration():
		return "the controller has not seen the latest change", nil
	case p.updated < toUpdate:
		return fmt.Sprintf("%d of %d pods are updated", p.updated, toUpdate), nil
	case p.existing > p.desired:
		return fmt.Sprintf("%d pods exist instead of %d", p.existing, p.desired), nil
	case p.available < p.desired:
		return fmt.Sprintf("%d of %d pods are available", p.available, p.desired), nil
	}
	return "", nil
}

func progressOf(object Object) (rolloutProgress, error) {
	switch o := object.(type) {
	case *appsv1.Deployment:
		return rolloutProgress{
			observedGeneration: o.Status.ObservedGeneration, desired: ptr.Deref(o.Spec.Replicas, 1),
			existing: o.Status.Replicas, updated: o.Status.UpdatedReplicas, available: o.Status.AvailableReplicas,
		}, nil
	case *appsv1.StatefulSet:
		p := rolloutProgress{
			observedGeneration: o.Status.ObservedGeneration, desired: ptr.Deref(o.Spec.Replicas, 1),
			existing: o.Status.Replicas, updated: o.Status.UpdatedReplicas, available: o.Status.AvailableReplicas,
		}
		if rolling := o.Spec.UpdateStrategy.RollingUpdate; rolling != nil {
			p.partition = ptr.Deref(rolling.Partition, 0)
		}
		return p, nil
	case *appsv1.DaemonSet:
		return rolloutProgress{
			observedGeneration: o.Status.ObservedGeneration, desired: o.Status.DesiredNumberScheduled,
			existing: o.Status.CurrentNumberScheduled, updated: o.Status.UpdatedNumberScheduled, available: o.Status.NumberAvailable,
		}, nil
	}
	return rolloutProgress{}, badRequestf("wait for the rollout of %s: a %T has none; use Wait", object.GetName(), object)
}
