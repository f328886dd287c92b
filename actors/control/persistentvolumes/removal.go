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

// discard notes a disk for removal. Only the one that counts may go after a pod has had
// it: in a cluster that was put back to a snapshot, a copy may have become the real thing.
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

// sweep removes what was discarded, as its machines answer.
func (v *volume) sweep() []command.Change {
	for i, at := range v.status.Waste {
		if p := presenceOf(v.node(at.Node)); p == heard {
			if done, _ := want(&v.errands, removing, at.Disk, func(ctx context.Context) (*emptypb.Empty, error) {
				return call(ctx, v.disks, at.Node, messages.DisksClient.RemoveDisk, v.disk(at))
			}); done == nil {
				return nil
			}
		} else if p != removed {
			continue
		}
		v.status.Waste = slices.Delete(v.status.Waste, i, i+1)
		return v.save()
	}
	return nil
}

// shelve makes a released volume of the disk that counted before, as if its claim had
// been deleted.
func (v *volume) shelve() []command.Change {
	s := &v.status
	_, id, _ := strings.Cut(s.Former[0].Disk, "-")
	// With this volume's UID, since a disk that was undeleted can be shelved again.
	name := fmt.Sprintf("former-%s-%.8s", id, v.object.UID)
	if get[*corev1.PersistentVolume](v.hub, api.Volumes, "", name) == nil {
		former := &corev1.PersistentVolume{ObjectMeta: persistent.Meta(name), Spec: *v.object.Spec.DeepCopy()}
		if former.Spec.ClaimRef == nil {
			former.Spec.ClaimRef = &corev1.ObjectReference{Namespace: corev1.NamespaceDefault, Name: v.object.Name}
		}
		former.Spec.ClaimRef.UID = v.newID() // of no claim, ever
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
	if done, _ := want(&v.errands, trimming, at.Disk, func(ctx context.Context) (*emptypb.Empty, error) {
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
	unseen := v.status.Trimmed.IsZero() && v.status.Disk != "" && v.options.KeepDeleted > 0 && v.node(v.status.Node) != nil
	if unseen || volumepolicy.KeptUntil(v.object, v.status).IsZero() {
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

// end lets a volume go that was deleted and has no claim. With Retain its disk stays.
func (v *volume) end() []command.Change {
	switch s := &v.status; {
	case s.Disk != "":
		if v.discardCopy(); v.object.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete {
			v.discard(s.Place)
		}
		s.Disk = ""
		return v.save()
	case len(s.Waste) == 0 && slices.Contains(v.object.Finalizers, persistent.Finalizer):
		return []command.Change{release(v.object, v.object.DeepCopy())}
	}
	return nil
}
