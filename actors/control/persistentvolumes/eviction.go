package persistentvolumes

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/command"
)

// evict deletes a pod so that the volume can switch to another disk. The condition tells the pod's node that no user
// has deleted the pod, so it keeps the changed files of a lasting container.
func (v *volume) evict(p *corev1.Pod) command.Change {
	p = p.DeepCopy()
	others := slices.DeleteFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.DisruptionTarget })
	p.Status.Conditions = append(others, corev1.PodCondition{
		Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: "DeletionByVolumeController",
		Message: "The pod's volume is being moved or replaced", ObservedGeneration: p.Generation,
		LastTransitionTime: metav1.NewTime(v.now.Truncate(time.Second)),
	})
	return command.BeginDelete(p, v.now)
}
