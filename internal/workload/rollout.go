package workload

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// RolloutWaits reports whether a rollout only waits for its workload's terminating pods, so that the time must not
// count towards its progress deadline. That holds if each of the updated pods is ready or waits for one of them.
// It also holds if a new pod is created only afterwards, as in a StatefulSet.
//
// A pod that has outlasted its grace period, as on a lost node, may never stop, and excuses nothing.
func RolloutWaits(updated, terminating []*corev1.Pod, now time.Time) bool {
	stopping := slices.DeleteFunc(slices.Clone(terminating), func(old *corev1.Pod) bool { return !now.Before(old.DeletionTimestamp.Time) })
	if len(stopping) == 0 {
		return false
	}
	for _, p := range updated {
		if !isReady(p) && !slices.ContainsFunc(stopping, func(old *corev1.Pod) bool { return mayWaitFor(p, old) }) {
			return false
		}
	}
	return true
}

// mayWaitFor reports whether old can be what keeps p from starting. Only their node knows that for certain.
func mayWaitFor(p, old *corev1.Pod) bool {
	if p.Spec.NodeName == "" {
		return hasHostPort(p) && hasHostPort(old)
	}
	sharesVolume := slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return CanWrite(old, v) })
	return p.Spec.NodeName == old.Spec.NodeName && sharesVolume && !hasTriedToStart(p)
}

func hasHostPort(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(port corev1.ContainerPort) bool { return port.HostPort != 0 })
	})
}

// hasTriedToStart reports whether one of p's containers has run, or reports why it cannot.
func hasTriedToStart(p *corev1.Pod) bool {
	return slices.ContainsFunc(slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses), func(c corev1.ContainerStatus) bool {
		waiting := c.State.Waiting
		return waiting == nil || !slices.Contains([]string{"ContainerCreating", "PodInitializing"}, waiting.Reason)
	})
}
