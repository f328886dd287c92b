package scheduler

import (
	"time"

	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/api"
)

// provisioningBackoff is how long the pods of a PVC wait after a CSI provisioner has removed its selected node, for
// example because the node has no free space. The provisioner then overwrites its cached PVC with a stale copy, and
// would miss a selection made in the meantime. Without the delay, a full node would also cause a busy loop.
const provisioningBackoff = 5 * time.Second

// provisioningClaims holds the unbound PVCs for which the scheduler has selected a node, with the end of their
// backoff. That time is zero until the provisioner rejects the node.
type provisioningClaims map[api.Key]time.Time

// backOff starts the backoff of a pod's PVCs that have lost their selected node, and reports whether the pod must wait.
func (p provisioningClaims) backOff(volumes *podVolumes, now time.Time) (wait bool) {
	if volumes == nil {
		return false
	}
	for _, u := range volumes.unbound {
		key := api.KeyOf(u.PersistentVolumeClaim)
		until, selected := p[key]
		if !selected || storagehelpers.IsDelayBindingProvisioning(u.PersistentVolumeClaim) {
			continue
		}
		if until.IsZero() {
			p[key] = now.Add(provisioningBackoff)
		}
		wait = true
	}
	return wait
}

// next returns the time until a backoff expires, or 0.
func (p provisioningClaims) next(now time.Time) (delay time.Duration) {
	for _, until := range p {
		if !until.IsZero() {
			delay = earliest(delay, until.Sub(now))
		}
	}
	return delay
}

// expireBackoffs removes the backoffs that are over, so that requeueAffected retries their pods.
func (s *state) expireBackoffs(now time.Time) {
	for key, until := range s.provisioning {
		if !until.IsZero() && !until.After(now) {
			delete(s.provisioning, key)
			s.storageChanged = true
		}
	}
}
