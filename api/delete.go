package api

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// BeginDelete applies Kubernetes' deletion rules. If gone is true, the object can be removed now. Otherwise
// updated is the object to write: it has a deletionTimestamp, so that the finalizers' controllers or the pod's
// node finish the deletion. If o is already terminating and its grace period is not shortened, updated is o itself
// and there is nothing to write.
//
// grace is the requested grace period in seconds, or nil for the object's default. It applies only to pods. A
// negative value counts as 1.
func BeginDelete(o Object, grace *int64, now time.Time) (updated Object, gone bool) {
	if n, ok := o.(*corev1.Namespace); ok {
		return beginDeleteNamespace(n, now)
	}
	period := int64(0)
	p, isPod := o.(*corev1.Pod)
	if isPod {
		period = podGrace(p, grace)
	}
	finalized := len(o.GetFinalizers()) == 0
	oldDeadline, oldPeriod := o.GetDeletionTimestamp(), o.GetDeletionGracePeriodSeconds()
	switch {
	case oldDeadline == nil:
		if period == 0 && finalized {
			return o, true
		}
		at := metav1.NewTime(now.Add(time.Duration(period) * time.Second).Truncate(time.Second))
		return markDeleted(o, at, period, o.GetGeneration() > 0), false

	case oldPeriod == nil || *oldPeriod == 0:
		return o, finalized // it waits only for its finalizers

	case grace != nil && period < *oldPeriod: // grace can only be shortened
		if period == 0 && finalized {
			return o, true
		}
		at := metav1.NewTime(oldDeadline.Add(time.Duration(period-*oldPeriod) * time.Second))
		if at.Time.Before(now) {
			at = metav1.NewTime(now.Truncate(time.Second))
			period = min(period, 1) // overdue, but the node must still finish the deletion
		}
		return markDeleted(o, at, period, false), false
	}
	return o, false
}

// podGrace is how many seconds a pod may take to stop.
func podGrace(p *corev1.Pod, grace *int64) int64 {
	fromSpec := grace == nil
	if fromSpec {
		grace = p.Spec.TerminationGracePeriodSeconds
	}
	switch {
	case grace == nil, p.Spec.NodeName == "":
		return 0
	case Ended(p.Status.Phase):
		return 0
	case *grace < 0:
		return 1
	case *grace == 0 && fromSpec && AtMostOnce(p): // the node must confirm that the pod has stopped
		return 1
	}
	return *grace
}

// markDeleted returns a copy of o with a deletion timestamp and grace period.
func markDeleted(o Object, at metav1.Time, period int64, bumpGeneration bool) Object {
	c := o.DeepCopyObject().(Object)
	c.SetDeletionTimestamp(&at)
	c.SetDeletionGracePeriodSeconds(&period)
	if bumpGeneration {
		c.SetGeneration(o.GetGeneration() + 1)
	}
	return c
}

// beginDeleteNamespace keeps a namespace Terminating until the finalizers in its spec and metadata are removed.
func beginDeleteNamespace(n *corev1.Namespace, now time.Time) (updated Object, gone bool) {
	if len(n.Spec.Finalizers) == 0 && len(n.Finalizers) == 0 && n.DeletionTimestamp != nil {
		return n, true
	}
	if n.DeletionTimestamp != nil && n.Status.Phase == corev1.NamespaceTerminating {
		return n, false
	}
	c := n.DeepCopy()
	if c.DeletionTimestamp == nil {
		c.DeletionTimestamp = new(metav1.NewTime(now.Truncate(time.Second)))
	}
	c.Status.Phase = corev1.NamespaceTerminating
	return c, false
}
