package replicas

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

// active returns the pods that are neither terminal nor terminating.
func active(pods []*corev1.Pod) (out []*corev1.Pod) {
	for _, pod := range pods {
		if !api.Ended(pod.Status.Phase) && pod.DeletionTimestamp == nil {
			out = append(out, pod)
		}
	}
	return out
}

// terminatingAtMostOnce counts the terminating at-most-once pods, which cannot be replaced until they have
// stopped.
func terminatingAtMostOnce(pods []*corev1.Pod) (n int) {
	for _, pod := range pods {
		if !api.Ended(pod.Status.Phase) && pod.DeletionTimestamp != nil && api.AtMostOnce(pod) {
			n++
		}
	}
	return n
}

const (
	rejectionBackoffMin = time.Second // delay before replacing a pod that its node rejected; doubles
	rejectionBackoffMax = 5 * time.Minute
	rejectionWindow     = time.Hour // older rejections do not count
)

// rejectionBackoff returns how long to wait before replacing pods that their nodes rejected, since a
// replacement may land on the same node.
func rejectionBackoff(pods []*corev1.Pod, now time.Time) time.Duration {
	var last time.Time
	refused := 0
	for _, pod := range pods {
		if at := pod.CreationTimestamp.Time; fit.Refused(pod) && now.Sub(at) < rejectionWindow && !wallclock.IsFuture(at, now) {
			refused++
			if at.After(last) {
				last = at
			}
		}
	}
	if refused == 0 {
		return 0
	}
	return max(0, backoff.Delay(refused, rejectionBackoffMin, rejectionBackoffMax)-now.Sub(last))
}

// sortForDeletion orders pods from the least to the most useful, by Kubernetes' criteria: unscheduled, not
// running, not ready, lower deletion cost, on a node with more related pods, ready for less time,
// restarted more often, newer.
//
// Unlike Kubernetes, it counts only the related pods that are left on a node when a pod's turn
// comes. Otherwise a large scale-down would empty the fullest node and leave the others untouched.
func sortForDeletion(pods, related []*corev1.Pod) []*corev1.Pod {
	remaining := map[string]int{}
	for _, pod := range related {
		remaining[pod.Spec.NodeName]++
	}
	sorted := slices.SortedFunc(slices.Values(pods), func(a, b *corev1.Pod) int { return cmp.Or(compareValue(a, b), compareAge(a, b)) })
	colocated := make(map[*corev1.Pod]int, len(sorted))
	for _, pod := range sorted {
		colocated[pod] = remaining[pod.Spec.NodeName]
		remaining[pod.Spec.NodeName]--
	}
	slices.SortStableFunc(sorted, func(a, b *corev1.Pod) int { return cmp.Or(compareValue(a, b), cmp.Compare(colocated[b], colocated[a])) })
	return sorted
}

var phaseOrder = map[corev1.PodPhase]int{corev1.PodPending: 0, corev1.PodUnknown: 1, corev1.PodRunning: 2}

// compareValue orders pods by their progress, then by their deletion cost.
func compareValue(a, b *corev1.Pod) int {
	return cmp.Or(
		cmp.Compare(boolToInt(a.Spec.NodeName != ""), boolToInt(b.Spec.NodeName != "")),
		cmp.Compare(phaseOrder[a.Status.Phase], phaseOrder[b.Status.Phase]),
		cmp.Compare(boolToInt(readyCondition(a) != nil), boolToInt(readyCondition(b) != nil)),
		cmp.Compare(deletionCost(a), deletionCost(b)),
	)
}

// compareAge puts the pod first that has been stable for less time.
func compareAge(a, b *corev1.Pod) int {
	return cmp.Or(
		readySince(b).Compare(readySince(a)),
		cmp.Compare(restarts(b), restarts(a)),
		b.CreationTimestamp.Compare(a.CreationTimestamp.Time),
		strings.Compare(a.Name, b.Name),
	)
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// readyCondition returns the pod's Ready condition if it is true, or nil.
func readyCondition(pod *corev1.Pod) *corev1.PodCondition {
	for i, c := range pod.Status.Conditions {
		if c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue {
			return &pod.Status.Conditions[i]
		}
	}
	return nil
}

func readySince(pod *corev1.Pod) time.Time {
	if c := readyCondition(pod); c != nil {
		return c.LastTransitionTime.Time
	}
	return time.Time{}
}

func deletionCost(pod *corev1.Pod) int32 {
	n, err := strconv.ParseInt(pod.Annotations[corev1.PodDeletionCost], 10, 32)
	if err != nil {
		return 0 // absent; the API rejects invalid values
	}
	return int32(n)
}

func restarts(pod *corev1.Pod) (most int32) {
	for _, c := range pod.Status.ContainerStatuses {
		most = max(most, c.RestartCount)
	}
	return most
}
