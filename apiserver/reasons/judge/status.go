package judge

import (
	"cmp"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

// This file reads the outcome of an object's work from its status.

// CrashRestarts is the number of failures from which a container or a Job is not expected to recover.
const CrashRestarts = 3

const (
	repeatWindow = time.Hour // two restarts within it are a repetition
	minStableRun = 2 * time.Minute

	// A ready container is stable sooner if it has far outlasted its last run, as after it waited for its database.
	readyRunFactor = 10
	minReadyRun    = 30 * time.Second
)

// LastExit returns the container's latest exit, or nil.
func LastExit(c *corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	return cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
}

// KeepsRestarting reports whether a container's last run both began and ended with a restart, and
// the current run has not yet lasted clearly longer.
func KeepsRestarting(c *corev1.ContainerStatus, now time.Time) bool {
	return c.RestartCount >= 2 && MayExitAgain(c, now)
}

// MayExitAgain reports whether a container's last run was short, and the current run has not yet lasted clearly longer.
func MayExitAgain(c *corev1.ContainerStatus, now time.Time) bool {
	exit := LastExit(c)
	if exit == nil {
		return false
	}
	var ran time.Duration
	if exit.StartedAt.Unix() > 0 { // a container that failed to start has no such time
		ran = exit.FinishedAt.Sub(exit.StartedAt.Time)
	}
	settleTime := max(minStableRun, 2*ran)
	if c.Ready {
		settleTime = min(settleTime, max(minReadyRun, readyRunFactor*ran))
	}
	stable := c.State.Running != nil && now.Sub(c.State.Running.StartedAt.Time).Abs() >= settleTime
	return ran < repeatWindow && !stable
}

// JobHas reports whether a condition of job is true.
func JobHas(job *batchv1.Job, condition batchv1.JobConditionType) bool {
	return slices.ContainsFunc(job.Status.Conditions, func(c batchv1.JobCondition) bool { return c.Type == condition && c.Status == corev1.ConditionTrue })
}

// IsOutdatedFailure reports whether o is a failed Job whose CronJob has had a successful run since.
func IsOutdatedFailure(v view.View, o api.Object) bool {
	job, ok := o.(*batchv1.Job)
	if !ok || !JobHas(job, batchv1.JobFailed) {
		return false
	}
	cron := view.Get[*batchv1.CronJob](v, graph.TopOwner(v, api.KeyOf(job)))
	if cron == nil {
		return false
	}
	failed := job.CreationTimestamp.Time
	for _, c := range job.Status.Conditions {
		if c.LastTransitionTime.After(failed) {
			failed = c.LastTransitionTime.Time
		}
	}
	if at := cron.Status.LastSuccessfulTime; at != nil && at.After(failed) && !at.After(v.Now) {
		return true
	}
	return slices.ContainsFunc(graph.Owned[*batchv1.Job](v, cron, "jobs.batch"), func(other *batchv1.Job) bool {
		return JobHas(other, batchv1.JobComplete) && other.CreationTimestamp.After(job.CreationTimestamp.Time)
	})
}

// LacksReplicas reports whether o is a pod that is not ready, or a workload that does not have exactly its desired, available pods.
func LacksReplicas(o api.Object) bool {
	switch o := o.(type) {
	case *corev1.Pod:
		return !api.Ended(o.Status.Phase) && !podutil.IsPodReady(o)
	case *appsv1.Deployment:
		n, s := *o.Spec.Replicas, o.Status
		return s.ObservedGeneration < o.Generation || s.UpdatedReplicas != n || s.Replicas != n || s.AvailableReplicas != n
	case *appsv1.ReplicaSet:
		return o.Status.Replicas != *o.Spec.Replicas || o.Status.AvailableReplicas != *o.Spec.Replicas
	case *corev1.ReplicationController:
		return o.Status.Replicas != *o.Spec.Replicas || o.Status.AvailableReplicas != *o.Spec.Replicas
	case *appsv1.StatefulSet:
		return o.Status.ObservedGeneration < o.Generation || o.Status.AvailableReplicas != *o.Spec.Replicas || o.Status.UpdatedReplicas != *o.Spec.Replicas
	case *appsv1.DaemonSet:
		n, s := o.Status.DesiredNumberScheduled, o.Status
		return s.ObservedGeneration < o.Generation || s.NumberAvailable != n || s.UpdatedNumberScheduled != n
	}
	return false
}

// IsRecovering reports whether a workload still lacks ready pods. Between two failures, it only seems to be starting.
func IsRecovering(v view.View, key api.Key) bool {
	if IsStopped(v, v.Object(key)) {
		return false
	}
	switch o := v.Object(key).(type) {
	case *corev1.Pod, *appsv1.ReplicaSet, *corev1.ReplicationController:
		return LacksReplicas(o)
	case *appsv1.Deployment:
		return LacksReplicas(o) && !o.Spec.Paused
	case *appsv1.StatefulSet: // with OnDelete or a partition, its pods need not be updated
		return o.Status.AvailableReplicas < *o.Spec.Replicas
	case *appsv1.DaemonSet:
		return o.Status.NumberAvailable < o.Status.DesiredNumberScheduled
	}
	return false
}

// IsDown reports whether key is a node that is not Ready.
func IsDown(v view.View, key api.Key) bool {
	node := view.Get[*corev1.Node](v.Public(), key)
	return node != nil && !nodecondition.IsReady(node)
}
