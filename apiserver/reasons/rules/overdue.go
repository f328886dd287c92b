package rules

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// This file decides when a normal wait, such as for a pod to start or stop, is a problem.

// How long one step in the life of a pod can take before that is a problem.
const (
	stepTimeout     = 2 * time.Minute
	initTimeout     = 5 * time.Minute  // such as for a migration
	slowStepTimeout = 15 * time.Minute // see isSlowStep
)

func seconds(n int32) time.Duration { return time.Duration(n) * time.Second }

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

// lastWrite returns when o was last written, apart from its status.
func lastWrite(o api.Object) time.Time {
	at := o.GetCreationTimestamp().Time
	for _, entry := range o.GetManagedFields() {
		if entry.Time != nil && entry.Subresource != "status" {
			at = latest(at, entry.Time.Time)
		}
	}
	return at
}

// overdueStart makes it a problem that a pod has stayed unready, although nothing reports a failure.
func overdueStart(v view.View, p *corev1.Pod) []rule.Finding {
	r := withoutOverdueCalls(v.Reason)
	isBatch := p.Spec.RestartPolicy != corev1.RestartPolicyAlways
	batchStarted := isBatch && p.Status.Phase != corev1.PodPending
	if r.State == rule.Done || !judge.LacksReplicas(p) || batchStarted || judge.Fails(r) {
		return nil
	}
	progress := p.CreationTimestamp.Time // when the pod last made progress
	timeout := stepTimeout
	for _, c := range p.Status.Conditions {
		progress = latest(progress, c.LastTransitionTime.Time)
	}
	for _, c := range containerStatuses(p) {
		if retriesFailedStart(v, p, &c) { // failedContainers reports that in the same stage
			return nil
		}
		if t := c.State.Terminated; t != nil {
			progress = latest(progress, t.FinishedAt.Time)
		} else if c.State.Running != nil && !c.Ready {
			progress = latest(progress, c.State.Running.StartedAt.Time)
			timeout = max(timeout, stepTimeout+probeBudget(containerSpec(p, c.Name)))
		}
	}
	if rootcause.Of(r).Code == catalog.InitContainerRunning {
		timeout = max(timeout, initTimeout)
	}
	if isBatch || isSlowStep(r, p) {
		timeout = max(timeout, slowStepTimeout)
	}
	if root := rootcause.Of(r); root.Code == catalog.PostStartHook && root.Since != nil { // the status does not show the end of the pull
		progress = latest(progress, root.Since.AsTime())
	}
	if waited := v.Now.Sub(progress); waited > timeout {
		return escalate(v.Reason, why.Stuck(catalog.NotReadyTooLong, ", and has been waiting%s", phrase.Incidental(" for %s", duration.HumanDuration(waited))))
	}
	return nil
}

// withoutOverdueCalls returns r without those causes. They are only warnings, and must not keep a long wait from
// becoming an error.
func withoutOverdueCalls(r *messages.Reason) *messages.Reason {
	if slices.ContainsFunc(r.Causes, isOverdueCall) {
		r = proto.CloneOf(r)
		r.Causes = slices.DeleteFunc(r.Causes, isOverdueCall)
	}
	return r
}

func isOverdueCall(r *messages.Reason) bool { return r.Code == catalog.CallOverdue }

// probeBudget returns the time that a container's probes grant it to become ready.
func probeBudget(c *corev1.Container) (budget time.Duration) {
	if p := c.StartupProbe; p != nil {
		budget += seconds(p.InitialDelaySeconds) + seconds(max(p.PeriodSeconds, p.TimeoutSeconds))*time.Duration(p.FailureThreshold)
	}
	if p := c.ReadinessProbe; p != nil {
		budget += seconds(p.InitialDelaySeconds) + seconds(p.PeriodSeconds)*time.Duration(p.SuccessThreshold)
	}
	return budget
}

// isSlowStep reports whether a pod waits for an image, for data, or for another object.
func isSlowStep(r *messages.Reason, p *corev1.Pod) bool {
	isPVC := func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil || v.Ephemeral != nil }
	isImageOrObject := func(c *messages.Reason) bool { return c.Code == catalog.ImagePending || c.Resource != "" }
	mountingPVC := r.Code == catalog.Mounting && slices.ContainsFunc(p.Spec.Volumes, isPVC)
	return p.Spec.NodeName == "" || r.Code == catalog.PreviousPodStopping || mountingPVC || slices.ContainsFunc(r.Causes, isImageOrObject)
}

// overdueDeletion makes it a problem that a pod outlasts its grace period.
func overdueDeletion(v view.View, p *corev1.Pod) []rule.Finding {
	if p.DeletionTimestamp == nil || v.Now.Sub(p.DeletionTimestamp.Time) <= stepTimeout {
		return nil
	}
	if root := rootcause.Of(v.Reason); rule.IsProblem(v.Reason) && !isOverdueCall(root) && root.Code != catalog.KillFailed {
		return nil
	}
	late := duration.HumanDuration(v.Now.Sub(p.DeletionTimestamp.Time))
	return escalate(v.Reason, why.Stuck(catalog.TerminatingTooLong, ", although its grace period ended%s", phrase.Incidental(" %s ago", late)))
}

// escalate turns r into the error overdue. It escalates the root cause of r too, so that it remains the root cause.
func escalate(r, overdue *messages.Reason) []rule.Finding {
	return append(rule.Restate(rootcause.Of(r), &messages.Reason{State: overdue.State, Severity: overdue.Severity}), rule.Reclassify(r, overdue)...)
}

// missingPods finds a StatefulSet or DaemonSet that waits for no pod, and yet lacks some.
func missingPods(v view.View, o api.Object) []rule.Finding {
	r, timeout := v.Reason, stepTimeout
	switch o := o.(type) {
	case *appsv1.StatefulSet:
		timeout += seconds(o.Spec.MinReadySeconds)
	case *appsv1.DaemonSet:
		timeout += seconds(o.Spec.MinReadySeconds)
		if r.Code == catalog.Scaling && o.Status.CurrentNumberScheduled >= o.Status.DesiredNumberScheduled {
			return nil // a pod stays on a node that has since got a NoSchedule taint
		}
	default:
		return nil
	}
	isChanging := r.Code == catalog.Scaling || r.Code == catalog.ChangePending
	if isChanging && len(r.Causes) == 0 && v.Now.Sub(latest(lastWrite(o), r.Since.AsTime())) > timeout {
		return rule.Reclassify(r, why.Warn(why.Waiting(catalog.PodsMissing, ", and is making no progress")))
	}
	return nil
}
