package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/workload"
)

// Pods can share a built-in, local or hostPath PersistentVolume, but a new pod waits while the volume is used by:
//
//   - any other pod, if it is built in and its access mode is ReadWriteOncePod;
//   - a pod that the cluster has given up, which a node that was unreachable may still run;
//   - a terminating sibling, that is, a pod of the same workload. A controller replaces a pod as soon as its
//     deletion begins, while a database still writes until it exits.
//
// A running sibling is no obstacle, because a rolling update stops it only when the new pod is ready. A terminating
// sibling is none either if it only reads the volume, if a ready one writes to it too, or if the new pod has opted out.
//
// The node's replica applies changes in the journal's order. However late it learns of a replacement, it has the
// deletion that caused it. The wait does not end at the deletion's deadline, but when the old pod's volumes are
// released, after its containers are gone. The disk store and the mounter keep their users in files, so the wait
// outlasts an agent restart.

var errBusy = errors.New("another pod is still using the volume and must terminate first")

// awaitExternalUsers waits until p can use bound, the PersistentVolume of v, which is not built in. Network storage
// is not guarded, because its other users can be on any node.
func (s *Storage) awaitExternalUsers(ctx context.Context, p *corev1.Pod, v corev1.Volume, bound *corev1.PersistentVolume) error {
	onThisNode := bound.Spec.Local != nil || bound.Spec.HostPath != nil
	if !onThisNode {
		return nil
	}
	claim := api.Key{Resource: api.Claims, Namespace: p.Namespace, Name: api.ClaimOf(p, &v)}
	return s.awaitUsers(ctx, p, v, grant{}, func() []types.UID { return s.External.Users(claim) })
}

// awaitUsers waits until p conflicts with none of a volume's users. If ctx ends first, it returns the conflict.
func (s *Storage) awaitUsers(ctx context.Context, p *corev1.Pod, v corev1.Volume, g grant, users func() []types.UID) error {
	var conflict error
	timeout := wait.PollUntilContextCancel(ctx, 50*time.Millisecond, true, func(context.Context) (bool, error) {
		conflict = s.checkUsers(p, v, g, users())
		return conflict == nil, nil
	})
	return cmp.Or(conflict, timeout)
}

// checkUsers returns an error if p must wait for one of the users of its volume v.
func (s *Storage) checkUsers(p *corev1.Pod, v corev1.Volume, g grant, users []types.UID) error {
	shared := !workload.WaitsForMounts(p) || s.hasReadyWriter(p, v, users)
	for _, uid := range users {
		if uid == p.UID {
			continue
		}
		if sibling := s.sibling(p, uid); sibling != nil && sibling.DeletionTimestamp != nil {
			if harmless := shared || !mayWrite(sibling, p, v); harmless && !g.exclusive {
				continue
			}
			return fmt.Errorf("pod %s is terminating and still uses the volume: %w", sibling.Name, workload.ErrPredecessorStopping)
		}
		if g.exclusive || !s.Counts(uid) {
			return errBusy
		}
	}
	return nil
}

// mayWrite reports whether sibling, which uses p's volume v, can write to it.
func mayWrite(sibling, p *corev1.Pod, v corev1.Volume) bool {
	_, devices := mountsAndDevices(p, v)
	return len(devices) > 0 || workload.CanWrite(sibling, v)
}

// hasReadyWriter reports whether one of users is a ready sibling of p that writes to v.
func (s *Storage) hasReadyWriter(p *corev1.Pod, v corev1.Volume, users []types.UID) bool {
	return slices.ContainsFunc(users, func(uid types.UID) bool {
		sibling := s.sibling(p, uid)
		return sibling != nil && workload.SharesWritable(sibling, p, v)
	})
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
