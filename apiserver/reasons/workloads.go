package reasons

import (
	"cmp"
	"context"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// This file extends a workload's explanation in "troupe why" with the failures of its pods.

// owned returns the objects of a resource that o owns.
func owned[T api.Object](hub *journal.State, o api.Object, resource string) (all []T) {
	for _, record := range hub.Index(api.OwnedBy(o.GetUID()), resource) {
		if dependent, ok := reconcile.Object(record).(T); ok && record.Key.Namespace == o.GetNamespace() {
			all = append(all, dependent)
		}
	}
	return all
}

// newest returns the most recently created of objects, which must not be empty.
func newest[T api.Object](objects []T) T {
	return slices.MaxFunc(objects, func(a, b T) int { return a.GetCreationTimestamp().Compare(b.GetCreationTimestamp().Time) })
}

// podsOf returns the pods that o owns, for a Deployment through its ReplicaSets.
func (q *inquiry) podsOf(o api.Object) []*corev1.Pod {
	pods := owned[*corev1.Pod](q.snapshot, o, "pods")
	if _, ok := o.(*appsv1.Deployment); ok {
		for _, set := range owned[*appsv1.ReplicaSet](q.snapshot, o, "replicasets.apps") {
			pods = append(pods, owned[*corev1.Pod](q.snapshot, set, "pods")...)
		}
	}
	return pods
}

// hasWorkingPod reports whether key is a replicated workload with a ready pod. A pod does not count
// if it is only ready between two crashes, or if its node measures an error.
func (q *inquiry) hasWorkingPod(ctx context.Context, key api.Key) bool {
	switch o := q.object(key); o.(type) {
	case *appsv1.Deployment, *appsv1.ReplicaSet, *appsv1.StatefulSet, *appsv1.DaemonSet, *corev1.ReplicationController:
		return slices.ContainsFunc(q.podsOf(o), func(p *corev1.Pod) bool {
			ready, _, _ := reconcile.Unready([]*corev1.Pod{p})
			return ready > 0 &&
				!slices.ContainsFunc(p.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool { return keepsRestarting(&c, q.now) }) &&
				!slices.ContainsFunc(q.observedFailures(ctx, api.KeyOf(p)), func(r *messages.Reason) bool { return isErrorSeverity(r.Severity) })
		})
	}
	return false
}

// refineWorkload adds the problems that a workload's reason may lack: an exceeded progress deadline, a StatefulSet
// or DaemonSet that lacks pods and makes no progress, and pods that fail although they count as ready.
func (d *diagnosis) refineWorkload(ctx context.Context, r *messages.Reason, o api.Object) {
	if deployment, ok := o.(*appsv1.Deployment); ok {
		if r.State != stateDone && r.Code != why.RolledBack && slices.ContainsFunc(deployment.Status.Conditions, func(c appsv1.DeploymentCondition) bool { return c.Reason == "ProgressDeadlineExceeded" }) {
			why.Append(r, "; its progress deadline has passed")
		}
	}
	flagMissingPods(r, o, d.now)
	if len(r.Causes) == 0 || !needsAttention(rolledUp(r)) {
		if causes := d.followFailingPods(ctx, d.podsOf(o)); len(causes) > 0 {
			code, summary := summarizePod(causes[0])
			addProblem(r, code, summary, causes...)
		}
	}
}

func summarizePod(r *messages.Reason) (why.Code, string) {
	switch r.Code {
	case "PodFailed", "ContainerRestarted":
		return "PodFailed", "a pod failed recently"
	case "ConfigChanged":
		return "ConfigChanged", "a pod runs with outdated configuration"
	case "Notice":
		return "Notice", "a pod may need attention"
	}
	return "PodDegraded", "a pod is degraded"
}

// followFailingPods explains the few pods that give the most concern.
func (d *diagnosis) followFailingPods(ctx context.Context, pods []*corev1.Pod) []*messages.Reason {
	var nodes []string
	for _, p := range pods {
		nodes = append(nodes, p.Spec.NodeName)
	}
	slices.Sort(nodes)
	d.observationsOnAll(ctx, slices.Compact(nodes)) // queries the nodes concurrently, and caches their failures for the loop below
	servers := d.observationsOnAll(ctx, d.servers())
	var keys []api.Key
	concerns := map[api.Key]podConcern{}
	for _, p := range pods {
		if key := api.KeyOf(p); p.DeletionTimestamp == nil && !d.seen[key] {
			var observed []*messages.Reason
			mentions := func(n nodeObservations) bool { return n.byObject[key] != nil }
			if mentions(d.observationsOn(ctx, p.Spec.NodeName)) || slices.ContainsFunc(servers, mentions) {
				observed = d.observedFailures(ctx, key)
			}
			concerns[key] = d.podConcernOf(p, observed)
			if concerns[key] != noConcern {
				keys = append(keys, key)
			}
		}
	}
	slices.SortStableFunc(keys, func(a, b api.Key) int { return cmp.Compare(concerns[b], concerns[a]) })
	return d.explainFailing(ctx, keys[:min(len(keys), reconcile.Named)]...)
}

// refineJob adds the last pod that failed, and the running pods that have a problem.
func (d *diagnosis) refineJob(ctx context.Context, r *messages.Reason, job *batchv1.Job) {
	if r.State == stateDone {
		return
	}
	pods := owned[*corev1.Pod](d.snapshot, job, "pods")
	causes := d.followFailingPods(ctx, pods)
	if failed := slices.DeleteFunc(pods, func(p *corev1.Pod) bool { return p.Status.Phase != corev1.PodFailed }); len(failed) > 0 {
		causes = append(causes, d.explainFailing(ctx, api.KeyOf(newest(failed)))...)
	}
	if !jobHas(job, batchv1.JobFailed) { // the Job retries by itself
		downgradeToWarning(causes)
	}
	r.Causes = append(r.Causes, causes...)
	if d.isOutdatedFailure(job) {
		why.Append(r, "; a later run has succeeded")
		downgrade(messages.Severity_SEVERITY_INFO, r)
	}
}

func downgradeToWarning(reasons []*messages.Reason) {
	downgrade(messages.Severity_SEVERITY_WARNING, reasons...)
}

// downgrade caps the severity of reasons and their causes, and turns stuck ones into waiting ones.
func downgrade(atMost messages.Severity, reasons ...*messages.Reason) {
	for _, r := range reasons {
		if r.State == stateStuck {
			r.State = stateWaiting
		}
		r.Severity = min(r.Severity, atMost)
		downgrade(atMost, r.Causes...)
	}
}

// podLabels returns the labels of a pod, or of the pods that a workload creates.
func podLabels(o api.Object) map[string]string {
	switch o := o.(type) {
	case *appsv1.Deployment:
		return o.Spec.Template.Labels
	case *appsv1.StatefulSet:
		return o.Spec.Template.Labels
	case *appsv1.DaemonSet:
		return o.Spec.Template.Labels
	case *batchv1.CronJob:
		return o.Spec.JobTemplate.Spec.Template.Labels
	}
	return o.GetLabels()
}

// rolledUp returns r after [rollUpCauses], which propagates the state of its causes.
func rolledUp(r *messages.Reason) *messages.Reason {
	rollUpCauses(r)
	return r
}

func jobHas(job *batchv1.Job, condition batchv1.JobConditionType) bool {
	return slices.ContainsFunc(job.Status.Conditions, func(c batchv1.JobCondition) bool { return c.Type == condition && c.Status == corev1.ConditionTrue })
}

// reportedByOwner reports whether o has a controller that explains its dependents. An operator's
// custom resource does not, so its Deployments and pods are listed by themselves.
func reportedByOwner(o api.Object) bool {
	owner := metav1.GetControllerOfNoCopy(o)
	return owner != nil && slices.Contains([]string{"v1", "apps/v1", "batch/v1"}, owner.APIVersion) &&
		slices.Contains([]string{"Deployment", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job", "CronJob"}, owner.Kind)
}
