package persistentvolumes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/messages"
)

// discard queues a disk for removal. Only the current disk may be removed after a pod has used it: after a
// cluster restore from a snapshot, a disk recorded as a copy may hold the live data.
func (v *volume) discard(at persistent.Place) {
	if at.Live = at == v.status.Place; at.Disk != "" {
		v.status.Waste = append(v.status.Waste, at)
	}
}

// discardCopy gives up the standby copy. One that is newer than the volume is kept like a deleted PVC's data.
func (v *volume) discardCopy() {
	if s := &v.status; s.CopyNewer {
		s.Former = append(s.Former, s.Copy)
	} else {
		v.discard(s.Copy)
	}
	v.discardReplacement()
	v.forgetCopy()
}

func (v *volume) forgetCopy() {
	s := &v.status
	s.Copy, s.Copied, s.CopyTook, s.Generation, s.CopyNewer = persistent.Place{}, time.Time{}, 0, 0, false
}

func (v *volume) discardReplacement() {
	v.discard(v.status.Replacement)
	v.status.Replacement = persistent.Place{}
}

// dropCopy discards the standby copy, if there is one.
func (v *volume) dropCopy() []command.Change {
	if v.status.Copy.Disk == "" {
		return nil
	}
	v.discardCopy()
	return v.save()
}

// sweep removes discarded disks from reachable nodes, and forgets those on removed nodes.
func (v *volume) sweep() []command.Change {
	for i, at := range v.status.Waste {
		if p := presenceOf(v.node(at.Node)); p == nodeReachable {
			if done, _ := ensureTask(&v.tasks, removing, at.Disk, func(ctx context.Context) (*emptypb.Empty, error) {
				return call(ctx, v.disks, at.Node, messages.DisksClient.RemoveDisk, v.disk(at))
			}); done == nil {
				return nil
			}
		} else if p != nodeRemoved {
			continue
		}
		v.status.Waste = slices.Delete(v.status.Waste, i, i+1)
		return v.save()
	}
	return nil
}

// shelve turns a former disk into a released PersistentVolume, as if its PVC had been deleted.
func (v *volume) shelve() []command.Change {
	s := &v.status
	_, id, _ := strings.Cut(s.Former[0].Disk, "-")
	// The name includes this volume's UID, since an undeleted disk can be shelved again.
	name := fmt.Sprintf("former-%s-%.8s", id, v.object.UID)
	if get[*corev1.PersistentVolume](v.hub, api.Volumes, "", name) == nil {
		former := &corev1.PersistentVolume{ObjectMeta: persistent.Meta(name), Spec: *v.object.Spec.DeepCopy()}
		if former.Spec.ClaimRef == nil {
			former.Spec.ClaimRef = &corev1.ObjectReference{Namespace: corev1.NamespaceDefault, Name: v.object.Name}
		}
		former.Spec.ClaimRef.UID = v.newID() // never matches a PVC
		return []command.Change{create(persistent.With(former, persistent.Status{Place: s.Former[0], Parameters: s.Parameters, Labels: s.Labels, Annotations: s.Annotations}))}
	}
	s.Former = s.Former[1:]
	return v.save()
}

func (v *volume) trim() []command.Change {
	at := v.status.Place
	if !v.status.Trimmed.IsZero() || !v.usable() {
		return nil
	}
	if done, _ := ensureTask(&v.tasks, trimming, at.Disk, func(ctx context.Context) (*emptypb.Empty, error) {
		return call(ctx, v.disks, at.Node, messages.DisksClient.TrimDisk, v.disk(at))
	}); done == nil {
		return nil
	}
	v.status.Trimmed, v.status.Retention = v.now, persistent.Retention{}
	return v.save()
}

// retentionStep is how often the retention time is recorded, and so the most that a change of leader adds to it.
const retentionStep = time.Hour

// expire deletes a released volume at the end of its [persistent.Retention].
func (v *volume) expire() []command.Change {
	awaitsTrim := v.status.Trimmed.IsZero() && v.status.Disk != "" && v.options.KeepDeleted > 0 && v.node(v.status.Node) != nil
	if awaitsTrim || volumepolicy.KeptUntil(v.object, v.status).IsZero() {
		v.counting = time.Time{}
		return nil
	}
	r := &v.status.Retention
	period := min(v.options.KeepDeleted-r.Elapsed, retentionStep)
	if period <= 0 {
		return []command.Change{command.BeginDelete(v.object, v.now)}
	}
	if v.counting.IsZero() || v.counting.After(v.now) {
		v.counting = v.now
	}
	if !v.reached(v.counting.Add(period)) { // both times have monotonic readings
		return nil
	}
	r.Elapsed, r.AsOf, v.counting = r.Elapsed+period, v.now, v.now
	return v.save()
}

// finalize cleans up a deleted volume that has no PVC. The Retain policy keeps its disk.
func (v *volume) finalize() []command.Change {
	switch s := &v.status; {
	case s.Disk != "":
		if v.discardCopy(); v.object.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete {
			v.discard(s.Place)
		}
		s.Disk = ""
		return v.save()
	case len(s.Waste) == 0 && slices.Contains(v.object.Finalizers, persistent.Finalizer):
		return []command.Change{removeFinalizer(v.object, v.object.DeepCopy())}
	}
	return nil
}
