package compose

import (
	"context"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	deploymentutil "k8s.io/kubectl/pkg/util/deployment"
	"k8s.io/kubectl/pkg/util/podutils"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/messages"
)

// observation is a workload's progress toward a condition.
type observation struct {
	reached     string      // the state to report if the condition is met, otherwise ""
	failed      bool        // the condition can no longer be met
	awaited     *corev1.Pod // a pod of the current template that is not there yet, if any
	terminating bool        // an old pod is still stopping
	exited      bool        // all of a Deployment's containers have succeeded, and await their restart
	lastStart   time.Time   // of a Deployment's running containers
	completing  bool        // the Job decides whether a failed container ends the wait

	predecessors []appsv1.ReplicaSet // those of a Deployment's earlier templates
}

func (t *target) observe(ctx context.Context, workload *object, c condition) (o observation, err error) {
	live, err := t.objects(workload.GetKind()).Get(ctx, workload.GetName(), metav1.GetOptions{})
	if err != nil {
		return o, err
	}
	pods, err := t.kube.CoreV1().Pods(t.namespace).List(ctx, t.selectorOf(workload))
	if err != nil {
		return o, err
	}
	if live.GetKind() == kindJob {
		return observeJob(live, pods.Items, c), nil
	}
	replicaSets, err := t.kube.AppsV1().ReplicaSets(t.namespace).List(ctx, t.selectorOf(workload))
	if err != nil {
		return o, err
	}
	return observeDeployment(decode[appsv1.Deployment](live), replicaSets.Items, pods.Items, c), nil
}

func observeJob(job *object, pods []corev1.Pod, c condition) observation {
	if jobHas(job, batchv1.JobComplete) || ptr.Deref(decode[batchv1.Job](job).Spec.Parallelism, 1) == 0 {
		return observation{reached: string(completed)}
	}
	o := observation{failed: jobHas(job, batchv1.JobFailed), completing: c == completed}
	for _, p := range pods {
		switch {
		case !metav1.IsControlledBy(&p, job):
		case podMeets(&p, c):
			return observation{reached: string(c)}
		case o.awaited == nil || o.awaited.CreationTimestamp.Before(&p.CreationTimestamp):
			o.awaited = &p
		}
	}
	return o
}

// observeDeployment requires that the rollout has replaced all old pods. A sleeping Deployment meets every
// condition, because its first client wakes it.
func observeDeployment(d *appsv1.Deployment, replicaSets []appsv1.ReplicaSet, pods []corev1.Pod, c condition) (o observation) {
	replicas := ptr.Deref(d.Spec.Replicas, 1)
	if d.Status.ObservedGeneration < d.Generation {
		return o
	}
	rolledOut := d.Status.UpdatedReplicas == replicas && d.Status.Replicas == replicas
	if rolledOut && sleep.Asleep(d) {
		return observation{reached: "sleeping"}
	}
	current := slices.IndexFunc(replicaSets, func(r appsv1.ReplicaSet) bool {
		return metav1.IsControlledBy(&r, d) && r.Annotations[deploymentutil.RevisionAnnotation] == d.Annotations[deploymentutil.RevisionAnnotation]
	})
	for i, r := range replicaSets {
		if current >= 0 && i != current && metav1.IsControlledBy(&r, d) {
			o.predecessors = append(o.predecessors, r)
		}
	}
	var meeting, succeeded int32
	for _, p := range pods {
		if p.DeletionTimestamp != nil {
			o.terminating = true
			continue
		}
		if current < 0 || !metav1.IsControlledBy(&p, &replicaSets[current]) || api.Ended(p.Status.Phase) {
			continue
		}
		if podMeets(&p, c) {
			meeting++
		}
		for _, s := range p.Status.ContainerStatuses { // a service has one container
			switch {
			case hasFinished(s):
				succeeded++
			case s.State.Running != nil && s.State.Running.StartedAt.After(o.lastStart):
				o.lastStart = s.State.Running.StartedAt.Time
			}
		}
		if !podMeets(&p, healthy) && (o.awaited == nil || !podMeets(&p, started)) {
			o.awaited = &p
		}
	}
	o.exited = rolledOut && succeeded >= max(replicas, 1)
	if rolledOut && meeting >= replicas {
		o.reached = string(c)
	}
	return o
}

// hasFinished reports whether a container has exited with code 0, and its restart has not begun.
func hasFinished(s corev1.ContainerStatus) bool {
	exit := s.State.Terminated
	backsOff := s.State.Waiting != nil && s.State.Waiting.Reason == catalog.CrashLoopBackOff
	if backsOff || dockercompat.IsContainerStopped(s) {
		exit = s.LastTerminationState.Terminated
	}
	return exit != nil && exit.ExitCode == 0
}

func podMeets(p *corev1.Pod, c condition) bool {
	if c != started {
		return c == healthy && podutils.IsPodReady(p)
	}
	// As in Docker, a container has started even if it has exited since.
	hasRun := func(s corev1.ContainerState) bool {
		return s.Running != nil || s.Terminated != nil && s.Terminated.Reason != "StartError"
	}
	return len(p.Status.ContainerStatuses) > 0 && !slices.ContainsFunc(p.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool {
		return !hasRun(s.State) && !hasRun(s.LastTerminationState)
	})
}

// isStuck reports whether waiting seems futile. A running container gets healthDeadline to become healthy, or any time if that is 0.
func (o observation) isStuck(reason *messages.Reason, healthDeadline time.Duration) bool {
	if o.terminating {
		return false
	}
	if o.awaited != nil && podMeets(o.awaited, started) {
		if o.completing {
			return false
		}
		if running := o.awaited.Status.ContainerStatuses[0].State.Running; running != nil {
			return healthDeadline > 0 && time.Since(running.StartedAt.Time) > healthDeadline
		}
	}
	return reason.GetSeverity() >= messages.Severity_SEVERITY_ERROR
}
