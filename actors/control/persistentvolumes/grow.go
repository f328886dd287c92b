package persistentvolumes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/messages"
)

// grow expands the volume to the PVC's request: first the disk, then the PersistentVolume, then the PVC's
// status.
func (v *volume) grow() []command.Change {
	requested, capacity := *v.claim.Spec.Resources.Requests.Storage(), *v.pv.Spec.Capacity.Storage()
	reported := v.claim.Status.Capacity.Storage()
	upToDate := reported.Cmp(requested) >= 0 && reported.Cmp(capacity) >= 0
	switch {
	case v.claim.Status.Phase != corev1.ClaimBound || !v.diskReachable() || upToDate:
		return nil
	case capacity.Cmp(requested) >= 0:
		updated := v.claim.DeepCopy()
		updated.Status.Capacity, updated.Status.Conditions = v.pv.Spec.Capacity, slices.DeleteFunc(updated.Status.Conditions, awaitsRestart)
		return []command.Change{command.Replace(v.claim, updated), v.event(corev1.EventTypeNormal, "VolumeResizeSuccessful", "The volume was resized to %s", &capacity)}
	}
	place, key := v.status.Place, requested.String()
	for _, p := range v.scheduledPods() { // retry when pods change: expansion may have to wait for the last pod to stop
		key += fmt.Sprint(p.UID, p.Status.Phase)
	}
	larger := &messages.Disk{Id: place.Disk, Size: requested.Value()}
	unfit := volumepolicy.Unfit(v.claim) // why the PVC is unsupported, or ""
	grown, _ := ensureTask(&v.tasks, growing, key, func(ctx context.Context) (*messages.Disk, error) {
		if unfit != "" {
			return nil, errors.New(unfit)
		}
		return callNode(ctx, v.disks, place.Node, messages.DisksClient.GrowDisk, larger)
	})
	switch {
	case grown == nil:
	case grown.Size >= larger.Size:
		updated := v.pv.DeepCopy()
		updated.Spec.Capacity[corev1.ResourceStorage] = requested
		return []command.Change{command.Replace(v.pv, updated)}
	case !slices.ContainsFunc(v.claim.Status.Conditions, awaitsRestart):
		updated := v.claim.DeepCopy()
		updated.Status.Conditions = append(updated.Status.Conditions, corev1.PersistentVolumeClaimCondition{
			Type: corev1.PersistentVolumeClaimFileSystemResizePending, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(v.now.Truncate(time.Second)),
			Message: "The node cannot expand a mounted file system: delete the pod, and its replacement gets the new size",
		})
		return []command.Change{command.Replace(v.claim, updated)}
	}
	return nil
}

func awaitsRestart(c corev1.PersistentVolumeClaimCondition) bool {
	return c.Type == corev1.PersistentVolumeClaimFileSystemResizePending
}
