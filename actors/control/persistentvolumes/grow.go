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

// grow gives a claim what it asks for by now: first the disk, then the volume, then the claim.
func (v *volume) grow() []command.Change {
	asked, has := *v.claim.Spec.Resources.Requests.Storage(), *v.object.Spec.Capacity.Storage()
	switch {
	case v.claim.Status.Phase != corev1.ClaimBound || !v.usable() || v.claim.Status.Capacity.Storage().Cmp(asked) >= 0:
		return nil
	case has.Cmp(asked) >= 0:
		told := v.claim.DeepCopy()
		told.Status.Capacity, told.Status.Conditions = v.object.Spec.Capacity, slices.DeleteFunc(told.Status.Conditions, awaitsRestart)
		return []command.Change{command.Replace(v.claim, told), v.event(corev1.EventTypeNormal, "VolumeResizeSuccessful", "The volume was resized to %s", &has)}
	}
	at, key := v.status.Place, asked.String()
	for _, p := range v.placed() { // it may have had to wait for the last one
		key += fmt.Sprint(p.UID, p.Status.Phase)
	}
	larger := &messages.Disk{Id: at.Disk, Size: asked.Value()}
	unfit := volumepolicy.Unfit(v.claim)
	grown, _ := want(&v.errands, growing, key, func(ctx context.Context) (*messages.Disk, error) {
		if unfit != "" {
			return nil, errors.New(unfit)
		}
		return call(ctx, v.disks, at.Node, messages.DisksClient.GrowDisk, larger)
	})
	switch {
	case grown == nil:
	case grown.Size >= larger.Size:
		is := v.object.DeepCopy()
		is.Spec.Capacity[corev1.ResourceStorage] = asked
		return []command.Change{command.Replace(v.object, is)}
	case !slices.ContainsFunc(v.claim.Status.Conditions, awaitsRestart):
		told := v.claim.DeepCopy()
		told.Status.Conditions = append(told.Status.Conditions, corev1.PersistentVolumeClaimCondition{
			Type: corev1.PersistentVolumeClaimFileSystemResizePending, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(v.now.Truncate(time.Second)),
			Message: "The node cannot expand a mounted file system: delete the pod, and its replacement gets the new size",
		})
		return []command.Change{command.Replace(v.claim, told)}
	}
	return nil
}

func awaitsRestart(c corev1.PersistentVolumeClaimCondition) bool {
	return c.Type == corev1.PersistentVolumeClaimFileSystemResizePending
}
