package judge

import (
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/podrestart"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// deletionTimeout is how long the objects of a deleted namespace can block each other.
const deletionTimeout = 5 * time.Minute

// Weigh makes the severities in r, the explanation of o, follow the outcome for the users of o. The causes of r
// must be rolled up, but not yet r. hasError reports whether the cheap rules find an error in a pod.
func Weigh(v view.View, o api.Object, r *messages.Reason, hasError func(*corev1.Pod) bool) {
	if o == nil || !rule.IsProblem(r) && !slices.ContainsFunc(r.Causes, rule.IsProblem) {
		return
	}
	isPod := func(c *messages.Reason) bool { return c.Resource == "pods" }
	if r.Code == catalog.NoReadyEndpoints && r.Resource == "services" && slices.ContainsFunc(r.Causes, isPod) {
		why.SetState(r, rule.Waiting, r.Code) // it inherits from its pods, which may be starting normally
	}
	works := func(p *corev1.Pod) bool { return staysReady(p, v.Now) && !hasErrorOf(r, api.KeyOf(p)) && !hasError(p) }
	job, isJob := o.(*batchv1.Job)
	switch {
	case isLeaving(v, o), IsOutdatedFailure(v, o), isHarmless(v, o, r), IsStopped(v, o):
		Limit(rule.Info, r)
	case isJob && !JobHas(job, batchv1.JobFailed):
		weighAttempts(v, job, r.Causes)
	case graph.IsReplicated(o) && slices.ContainsFunc(graph.Pods(v, o), works):
		Limit(rule.Warning, r) // the loss of its last pod raises the severity, which sends another notification
	}
}

func hasErrorOf(r *messages.Reason, key api.Key) bool {
	return slices.ContainsFunc(r.Causes, func(c *messages.Reason) bool {
		return c.Severity == rule.Error && (why.KeyOf(c) == key || hasErrorOf(c, key))
	})
}

// isLeaving reports whether o is expected to fail, because its namespace is being deleted.
func isLeaving(v view.View, o api.Object) bool {
	namespace := v.Public().Object(api.Key{Resource: "namespaces", Name: o.GetNamespace()})
	if namespace == nil || namespace.GetDeletionTimestamp() == nil {
		return false
	}
	_, isClaim := o.(*corev1.PersistentVolumeClaim)
	awaitsPods := isClaim && v.Now.Sub(namespace.GetDeletionTimestamp().Time) < deletionTimeout
	return o.GetDeletionTimestamp() == nil || awaitsPods
}

// weighAttempts lowers the failures of a Job's pods, which are normal until it reaches its backoffLimit. With a high
// limit that can take days, so a long run in which most attempts fail is a warning.
func weighAttempts(v view.View, job *batchv1.Job, causes []*messages.Reason) {
	for _, c := range causes {
		p := view.Get[*corev1.Pod](v.Public(), why.KeyOf(c))
		if p == nil {
			continue
		}
		failures := job.Status.Failed
		for _, s := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
			failures += s.RestartCount
		}
		isMainExit := func(r *messages.Reason) bool { return IsExit(r) && r.Severity == c.Severity }
		exited := p.Status.Phase == corev1.PodFailed || slices.ContainsFunc(c.Causes, isMainExit)
		keepsFailing := exited && failures >= CrashRestarts*(1+job.Status.Succeeded) && outlasts(job, defaultRunTime, v.Now)
		switch {
		case blocksRetry(p), keepsFailing:
			Limit(rule.Warning, c)
		case exited:
			Limit(rule.Info, c)
		case podutil.IsPodReady(p):
			Recovering(c)
		}
	}
}

// blocksRetry reports whether a container of p has failed permanently, while another keeps p from ending.
func blocksRetry(p *corev1.Pod) bool {
	failed := func(c corev1.ContainerStatus) bool {
		return c.State.Terminated != nil && c.State.Terminated.ExitCode != 0
	}
	runs := func(c corev1.ContainerStatus) bool { return c.State.Running != nil }
	all := p.Status.ContainerStatuses
	return p.Spec.RestartPolicy == corev1.RestartPolicyNever && slices.ContainsFunc(all, failed) && slices.ContainsFunc(all, runs)
}

// IsExit reports whether r describes the failed exit of a container.
func IsExit(r *messages.Reason) bool {
	return r.Resource == "" && slices.Contains([]string{catalog.CrashLoopBackOff, catalog.ContainerRestarted, catalog.ContainerFailed}, r.Code)
}

// staysReady is false for a pod that is only ready between two crashes.
func staysReady(p *corev1.Pod, now time.Time) bool {
	crashes := func(c corev1.ContainerStatus) bool {
		return KeepsRestarting(&c, now) && !podrestart.ExplainsLastExit(p, &c)
	}
	return podutil.IsPodReady(p) && p.DeletionTimestamp == nil && !slices.ContainsFunc(p.Status.ContainerStatuses, crashes)
}
