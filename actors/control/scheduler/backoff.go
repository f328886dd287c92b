package scheduler

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// provisioningBackoff is how long a pod waits after a CSI provisioner has removed the selected node from its PVC, as
// it does when that node has no space. The provisioner then overwrites the PVC in its own cache, so it would never
// see a node that was selected at once. A node that stays full would also cause a busy loop.
const provisioningBackoff = 5 * time.Second

// A backoff delays the next scheduling attempt of a pod.
type backoff struct {
	order queueOrder
	until time.Time // zero until the next Decide
}

// backOffIfRejected starts the backoff of a PVC's waiting pods if the change removes its selected node.
func (s *state) backOffIfRejected(change journal.Changed) {
	if change.Old == nil || change.New == nil || change.New.Key.Resource != api.Claims {
		return
	}
	old, claim := journal.MustDecode[*corev1.PersistentVolumeClaim](change.Old), journal.MustDecode[*corev1.PersistentVolumeClaim](change.New)
	rejected := storagehelpers.IsDelayBindingProvisioning(old) && !storagehelpers.IsDelayBindingProvisioning(claim)
	// The built-in provisioner records the node that refused, so the scheduler can try another one at once.
	if !rejected || claim.Annotations[persistent.RefusedAnnotation] != "" {
		return
	}
	for _, pod := range s.hub.Index(api.Claiming(change.New.Key), "pods") {
		if u, waiting := s.unschedulable[pod.Key]; waiting {
			s.backoffs[pod.Key] = backoff{order: u.order}
		}
	}
}

// expireBackoffs requeues the pods whose backoff is over. It returns the time until the next one ends, or 0.
func (s *state) expireBackoffs(now time.Time) (next time.Duration) {
	for key, b := range s.backoffs {
		if b.until.IsZero() {
			b.until = now.Add(provisioningBackoff)
			s.backoffs[key] = b
		}
		if b.until.After(now) {
			next = earliest(next, b.until.Sub(now))
			continue
		}
		delete(s.backoffs, key)
		s.activeQueue[key] = b.order
	}
	return next
}
