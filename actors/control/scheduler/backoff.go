package scheduler

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
)

// provisioningBackoff is how long a pod waits after a CSI provisioner has removed the selected node from its PVC, for
// example because the node has no free space. The provisioner then overwrites the PVC in its cache, and would miss a
// node that was selected immediately. Without the delay, a full node would also cause a busy loop.
const provisioningBackoff = 5 * time.Second

// A backoff delays the next scheduling attempt of a pod.
type backoff struct {
	order queueOrder
	until time.Time
}

// bindingFailed reports whether a PVC of an assumed pod has neither a selected node nor a pre-bound volume. It
// ignores the built-in provisioner, which records the node that refused, so that another node is tried immediately.
func (c *podVolumes) bindingFailed() bool {
	return c != nil && c.blocked == "" && slices.ContainsFunc(c.unbound, func(u unboundClaim) bool {
		preBound := func(v *corev1.PersistentVolume) bool {
			return storagehelpers.IsVolumeBoundToClaim(v, u.PersistentVolumeClaim)
		}
		return u.class.Provisioner != persistent.Provisioner && !storagehelpers.IsDelayBindingProvisioning(u.PersistentVolumeClaim) &&
			!slices.ContainsFunc(c.available, preBound)
	})
}

// backOff delays a pod that was assumed on a node, and offers its capacity to the other pods.
func (s *state) backOff(pod *corev1.Pod, now time.Time) {
	key := api.KeyOf(pod)
	delete(s.unschedulable, key)
	s.backoffs[key] = backoff{queueOrderOf(pod), now.Add(provisioningBackoff)}
	s.requeueAll()
}

// expireBackoffs requeues the pods whose backoff is over.
func (s *state) expireBackoffs(now time.Time) {
	for key, b := range s.backoffs {
		if !b.until.After(now) {
			delete(s.backoffs, key)
			s.activeQueue[key] = b.order
		}
	}
}

// nextBackoff returns the time until a backoff expires, or 0.
func (s *state) nextBackoff(now time.Time) (delay time.Duration) {
	for _, b := range s.backoffs {
		delay = earliest(delay, b.until.Sub(now))
	}
	return delay
}
