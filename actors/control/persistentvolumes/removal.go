package persistentvolumes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// This file disposes of a volume's disks. A disk is one instance of the data on one node. In the status,
// Place is the current disk, Copy the standby copy and Replacement its successor. Waste lists disks to
// delete, and Former lists replaced disks that are kept for a while so that users can recover them.

// discard queues a disk for removal. Only the current disk may be removed after a pod has used it: after a
// cluster restore from a snapshot, a disk recorded as a copy may hold the live data.
func (v *volume) discard(place persistent.Place) {
	place.Live = place == v.status.Place // Live permits removing a disk that a pod has used
	if place.Disk != "" {
		v.status.Waste = append(v.status.Waste, place)
	}
}

// discardCopy gives up the standby copy. If the volume's disk was rolled back, the copy has newer data than the
// volume, so it is kept like a deleted PVC's data.
func (v *volume) discardCopy() {
	if s := &v.status; s.CopyNewer {
		v.keep(s.Copy, persistent.StandbyCopy)
	} else {
		v.discard(s.Copy)
	}
	v.discardReplacement()
	v.forgetCopy()
}

func (v *volume) forgetCopy() {
	s := &v.status
	s.Copy = persistent.Place{}
	s.Copied = time.Time{}
	s.CopyTook = 0
	s.Generation = 0
	s.CopyNewer = false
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
	return v.saveStatus()
}

// removeDiscardedDisks removes discarded disks from reachable nodes, and forgets those on removed nodes.
func (v *volume) removeDiscardedDisks() []command.Change {
	for i, place := range v.status.Waste {
		switch availabilityOf(v.node(place.Node)) {
		case nodeReachable:
			done, _ := ensureTask(&v.tasks, removing, place.Disk, func(ctx context.Context) (*emptypb.Empty, error) {
				return callNode(ctx, v.disks, place.Node, messages.DisksClient.RemoveDisk, v.diskSpec(place))
			})
			if done == nil {
				return nil // the call is still running, or will be retried
			}
		case nodeRemoved: // the disk is gone with its node
		default:
			continue // wait for the node to return
		}
		v.status.Waste = slices.Delete(v.status.Waste, i, i+1)
		return v.saveStatus()
	}
	return nil
}

// retainFormerDisk turns the first former disk into a released PersistentVolume, as if its PVC had been deleted.
// Once that PersistentVolume exists, the next call drops the disk from Former, which must not be empty.
func (v *volume) retainFormerDisk() []command.Change {
	status := &v.status
	_, id, _ := strings.Cut(status.Former[0].Disk, "-") // without a prefix such as "pvc-"
	// The name includes this volume's UID, because a recovered disk can become a former disk again.
	name := fmt.Sprintf("%s%s-%.8s", persistent.FormerPrefix, id, v.pv.UID)
	if journal.MustGet[*corev1.PersistentVolume](v.hub, "", name) == nil {
		former := &corev1.PersistentVolume{ObjectMeta: persistent.Meta(name), Spec: *v.pv.Spec.DeepCopy()}
		if former.Spec.ClaimRef == nil {
			former.Spec.ClaimRef = &corev1.ObjectReference{Namespace: corev1.NamespaceDefault, Name: v.pv.Name}
		}
		former.Spec.ClaimRef.UID = v.newID() // never matches a PVC
		return []command.Change{create(persistent.With(former, persistent.Status{
			Place: status.Former[0].Place, Kept: status.Former[0].Kept,
			Parameters: status.Parameters, Labels: status.Labels, Annotations: status.Annotations, NamespaceUID: status.NamespaceUID,
		}))}
	}
	status.Former = status.Former[1:]
	return v.saveStatus()
}

// trim returns the unused space of a released volume to its node, once, and restarts the retention time.
func (v *volume) trim() []command.Change {
	place := v.status.Place
	if !v.status.Trimmed.IsZero() || !v.diskReachable() {
		return nil
	}
	done, _ := ensureTask(&v.tasks, trimming, place.Disk, func(ctx context.Context) (*emptypb.Empty, error) {
		_, err := callNode(ctx, v.disks, place.Node, messages.DisksClient.TrimDisk, v.diskSpec(place))
		if err != nil && status.Code(err) != codes.NotFound { // a new host with the node's name has nothing to trim
			return nil, err
		}
		return &emptypb.Empty{}, nil
	})
	if done == nil {
		return nil
	}
	v.status.Trimmed, v.status.Retention = v.now, persistent.Retention{}
	return v.saveStatus()
}

// retentionStep is how often the retention time is recorded, and so the most that a change of leader adds to it.
const retentionStep = time.Hour

// expire deletes a released volume once it has been kept for KeepDeleted. Leaders add up their running time in the
// status, because a comparison of dates would delete the data when a clock is wrong. The count begins after the trim,
// which shows that the volume's node is reachable.
func (v *volume) expire() []command.Change {
	awaitsTrim := v.status.Trimmed.IsZero() && v.status.Disk != "" && v.options.KeepDeleted > 0 && v.node(v.status.Node) != nil
	if awaitsTrim || volumepolicy.KeptUntil(v.pv, v.status).IsZero() {
		v.retentionCountedTo = time.Time{}
		return nil
	}
	r := &v.status.Retention
	period := min(v.options.KeepDeleted-r.Elapsed, retentionStep)
	if period <= 0 {
		return []command.Change{command.BeginDelete(v.pv, v.now)}
	}
	if v.retentionCountedTo.IsZero() || v.retentionCountedTo.After(v.now) {
		v.retentionCountedTo = v.now
	}
	if !v.reachedOrRequeue(v.retentionCountedTo.Add(period)) { // both times have monotonic readings
		return nil
	}
	r.Elapsed += period
	r.AsOf = v.now
	v.retentionCountedTo = v.now
	return v.saveStatus()
}

// finalize cleans up a deleted volume that has no PVC. The Retain policy keeps its disk.
func (v *volume) finalize() []command.Change {
	switch s := &v.status; {
	case s.Disk != "":
		v.discardCopy()
		if v.pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete {
			v.discard(s.Place)
		}
		s.Disk = ""
		return v.saveStatus()
	case len(s.Waste) == 0 && slices.Contains(v.pv.Finalizers, persistent.Finalizer):
		return []command.Change{removeFinalizer(v.pv, v.pv.DeepCopy())}
	}
	return nil
}
