// Package displaced marks the at-most-once pods that a restore terminates. Any restored pod may be another instance
// of such a pod, so the scheduler binds no at-most-once pod in their namespace until they have stopped.
package displaced

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
)

const condition corev1.PodConditionType = "DisplacedByRestore"

// Terminate returns a marked, terminating copy of p, which must be bound and not terminal.
func Terminate(p *corev1.Pod, now time.Time) *corev1.Pod {
	p = p.DeepCopy()
	p.Finalizers = nil // their controllers may not be in the snapshot
	mark(p)
	terminating, _ := api.BeginDelete(p, nil, now)
	return terminating.(*corev1.Pod)
}

// MayBeRunning reports whether a restore has terminated p, and p is not yet known to have stopped. p may be nil.
func MayBeRunning(p *corev1.Pod) bool {
	return p != nil && p.DeletionTimestamp != nil && !api.Ended(p.Status.Phase) && isMarked(p)
}

// KeepMark marks updated if old is a marked pod. A node can report a status that it computed before the restore.
func KeepMark(old, updated api.Object) {
	if p, ok := old.(*corev1.Pod); ok && MayBeRunning(p) {
		mark(updated.(*corev1.Pod))
	}
}

// mark does not write to the array of p's conditions, which may be shared.
func mark(p *corev1.Pod) {
	if !isMarked(p) {
		p.Status.Conditions = append(slices.Clip(p.Status.Conditions), corev1.PodCondition{Type: condition, Status: corev1.ConditionTrue})
	}
}

func isMarked(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == condition })
}
