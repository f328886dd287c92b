// Package rolloutwait recognizes a rollout that only waits for its terminating pods.
package rolloutwait

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Pods are the pods of a workload that is rolling out.
type Pods struct {
	Updated, Terminating []*corev1.Pod
	// StopsFirst means that a new pod is created only after an old one has stopped, as in a StatefulSet.
	StopsFirst bool
}

// Waits reports whether only the terminating pods hold up the rollout, so that the time must not count towards its
// progress deadline. A pod that has outlasted its grace period, as on a lost node, may never stop, and excuses nothing.
func (r Pods) Waits(hub *journal.State, now time.Time) bool {
	stopping := slices.DeleteFunc(slices.Clone(r.Terminating), func(old *corev1.Pod) bool { return !now.Before(old.DeletionTimestamp.Time) })
	waits := r.StopsFirst && len(stopping) > 0
	for _, p := range r.Updated {
		if _, ready := reconcile.ReadySince(p); ready {
			continue
		}
		if !slices.ContainsFunc(stopping, func(old *corev1.Pod) bool { return waitsFor(hub, p, old) }) {
			return false
		}
		waits = true
	}
	return waits
}

// waitsFor reports whether old keeps p from being scheduled or from starting.
func waitsFor(hub *journal.State, p, old *corev1.Pod) bool {
	if p.Spec.NodeName == "" {
		bothNeedHostPorts := hasHostPort(p) && hasHostPort(old)
		bothNeedDevices := len(p.Spec.ResourceClaims) > 0 && len(old.Spec.ResourceClaims) > 0
		return bothNeedHostPorts || bothNeedDevices || shareExclusiveClaim(hub, p, old)
	}
	return p.Spec.NodeName == old.Spec.NodeName && !hasTriedToStart(p) && nodeReportsWait(hub, p)
}

// shareExclusiveClaim reports whether a and b use the same ReadWriteOncePod PVC.
func shareExclusiveClaim(hub *journal.State, a, b *corev1.Pod) bool {
	return slices.ContainsFunc(api.ClaimsOf(a), func(key api.Key) bool {
		stored, _ := hub.Get(key)
		claim := journal.MustDecode[*corev1.PersistentVolumeClaim](stored)
		return claim != nil && slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteOncePod) && slices.Contains(api.ClaimsOf(b), key)
	})
}

// nodeReportsWait reports whether p has a PreviousPodStopping Event. Only its node knows which mounts need a wait.
func nodeReportsWait(hub *journal.State, p *corev1.Pod) bool {
	return slices.ContainsFunc(hub.List("events", p.Namespace), func(stored *journal.Record) bool {
		if !strings.HasPrefix(stored.Key.Name, p.Name) {
			return false
		}
		e := journal.DecodeOrSkip[*corev1.Event](stored)
		return e != nil && e.InvolvedObject.UID == p.UID && e.Reason == catalog.PreviousPodStopping
	})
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
