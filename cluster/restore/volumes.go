package restore

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
)

// mergeVolumes takes the volumes and their bindings from the snapshot, but the location and size of their data from
// the present cluster. After a move or a failover, the snapshot's disk is gone or stale.
func mergeVolumes(r *restoration, restored, present objects) {
	r.volumeNodes = map[api.Key]string{}
	inUse, unknown := diskSet{}, objects{}
	for key, o := range restored {
		current, status := builtInVolume(present[key])
		if !followsPresentData(o.(*corev1.PersistentVolume), current, status) {
			unknown[key] = o
			continue
		}
		v := persistent.With(o.(*corev1.PersistentVolume), status)
		v.Spec.Capacity = current.Spec.Capacity
		delete(v.Annotations, persistent.RequestAnnotation)
		if request := persistent.RequestOf(current); request != nil {
			persistent.Ask(v, *request)
		}
		if claim := v.Spec.ClaimRef; claim != nil && v.Status.Phase == corev1.VolumeBound {
			r.volumeNodes[api.Key{Resource: api.Claims, Namespace: claim.Namespace, Name: claim.Name}] = status.Node
		}
		restored[key] = v
		inUse.add(status)
	}
	// A released volume deletes its disk when it expires, so it must not share the disk with another volume.
	for _, key := range unknown.sortedKeys() {
		if v, status := builtInVolume(unknown[key]); isReleased(v) && inUse[status.Disk] {
			delete(restored, key)
		} else {
			inUse.add(status)
		}
	}
	for key, o := range present { // such as the stale disk of a failover, which would otherwise be orphaned
		if v, status := builtInVolume(o); isReleased(v) && restored[key] == nil && !inUse[status.Disk] {
			restored[key] = v
		}
	}
	r.retainLiveData(restored, present)
	resetRetention(restored)
}

// followsPresentData reports whether a saved volume takes over status, which is that of current.
func followsPresentData(saved, current *corev1.PersistentVolume, status persistent.Status) bool {
	if current == nil || current.UID != saved.UID {
		return false
	}
	finalized := current.DeletionTimestamp != nil && status.Disk == "" // a bound volume keeps its disk after a deletion
	return !finalized
}

// retainLiveData keeps a released volume from expiring if its disk has been in use since the snapshot, as after an
// undelete. A disk that is already retained stays so, because the same snapshot can be restored again.
func (r *restoration) retainLiveData(restored, present objects) {
	const retain = corev1.PersistentVolumeReclaimRetain
	live := diskSet{}
	for _, o := range present {
		if v, status := builtInVolume(o); v != nil && (v.Status.Phase != corev1.VolumeReleased || v.Spec.PersistentVolumeReclaimPolicy == retain) {
			live.add(status)
		}
	}
	for _, key := range restored.sortedKeys() {
		if v, status := builtInVolume(restored[key]); isReleased(v) && live[status.Disk] && v.Spec.PersistentVolumeReclaimPolicy != retain {
			v = v.DeepCopy()
			v.Spec.PersistentVolumeReclaimPolicy = retain
			restored[key] = v
			r.warn(`volume %s of deleted PVC %s may hold newer data, so its reclaim policy is now Retain: "troupe volume undelete" recovers the PVC`, v.Name, persistent.ClaimOf(v))
		}
	}
}

// resetRetention restarts the retention period of the volumes of deleted PVCs. Such a volume may have been
// undeleted since the snapshot, which a rebuilt cluster cannot know.
func resetRetention(volumes objects) {
	for key, o := range volumes {
		if v, status := builtInVolume(o); !status.Trimmed.IsZero() { // the retention period has begun
			status.Trimmed, status.Retention = time.Time{}, persistent.Retention{}
			volumes[key] = persistent.With(v, status)
		}
	}
}

// builtInVolume returns zero values unless o is a built-in volume with a readable status.
func builtInVolume(o api.Object) (*corev1.PersistentVolume, persistent.Status) {
	if v, ok := o.(*corev1.PersistentVolume); ok && persistent.Ours(v) {
		if status, err := persistent.StatusOf(v); err == nil {
			return v, status
		}
	}
	return nil, persistent.Status{}
}

func isReleased(v *corev1.PersistentVolume) bool {
	return v != nil && v.Status.Phase == corev1.VolumeReleased && v.DeletionTimestamp == nil
}

// diskSet is a set of disk IDs.
type diskSet map[string]bool

func (d diskSet) add(s persistent.Status) {
	for _, place := range s.Places() {
		if place.Disk != "" {
			d[place.Disk] = true
		}
	}
}
