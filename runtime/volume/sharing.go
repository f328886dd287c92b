package volume

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/workload"
)

// Pods can share a built-in volume, but a new pod waits while the volume is used by:
//
//   - any other pod, if its access mode is ReadWriteOncePod;
//   - a pod that the cluster has given up, which a node that was unreachable may still run;
//   - a terminating sibling, that is, a pod of the same workload. A controller replaces a pod as soon as its
//     deletion begins, while a database still writes until it exits.
//
// A running sibling is no obstacle, because a rolling update stops it only when the new pod is ready.
//
// The node's replica applies changes in the journal's order. However late it learns of a replacement, it has the
// deletion that caused it. The wait does not end at the deletion's deadline, but when the disk store releases the
// old pod, after its containers are gone. The store keeps its users in files, so the wait outlasts an agent restart.

var errBusy = errors.New("another pod is still using the volume and must terminate first")

// checkUsers returns an error if p must wait for one of the users of g's disk.
func (s *Storage) checkUsers(p *corev1.Pod, g grant, users []types.UID) error {
	for _, uid := range users {
		if uid == p.UID {
			continue
		}
		if sibling := s.sibling(p, uid); sibling != nil && sibling.DeletionTimestamp != nil {
			return fmt.Errorf("pod %s is terminating and still uses the volume: %w", sibling.Name, workload.ErrPredecessorStopping)
		}
		if g.exclusive || !s.Counts(uid) {
			return errBusy
		}
	}
	return nil
}

// sibling returns the pod with the given UID if it belongs to p's workload, and otherwise nil.
func (s *Storage) sibling(p *corev1.Pod, uid types.UID) *corev1.Pod {
	if s.Pod == nil {
		return nil
	}
	other := s.Pod(uid)
	if other == nil || !workload.Same(other, p) {
		return nil
	}
	return other
}
