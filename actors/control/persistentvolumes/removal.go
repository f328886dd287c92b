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
	"github.com/troupe-sh/troupe/messages"
)

// discard notes a disk for removal. Only the one that counts may go after a pod has had
// it: in a cluster that was put back to a snapshot, a copy may have become the real thing.
func (v *volume) discard(at persistent.Place) {
	if at.Live = at == v.status.Place; at.Disk != "" {
		v.status.Waste = append(v.status.Waste, at)
	}
}

func (v *volume) discardCopy() {
	v.discard(v.status.Copy)
	v.status.Copy, v.status.Copied = persistent.Place{}, time.Time{}
}

// dropCopy gives the warm copy up, unless it may be all that there is.
func (v *volume) dropCopy() []command.Change {
	if v.status.Copy.Disk == "" || !v.usable() {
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
	v.status.Trimmed = v.now
	return v.save()
}

func (v *volume) expire() []command.Change {
	unseen := v.status.Trimmed.IsZero() && v.status.Disk != "" && v.options.KeepDeleted > 0 && v.node(v.status.Node) != nil
	if until := persistent.KeptUntil(v.object, v.status); unseen || until.IsZero() || !v.reached(until) {
		return nil
	}
	return []command.Change{command.BeginDelete(v.object, v.now)}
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
