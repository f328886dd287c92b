package scheduler

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	volumehelpers "k8s.io/cloud-provider/volume/helpers"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/api"
)

// What a machine can attach: disks of its own zone, so many of a driver, and each for one writer.

// zoneLabels may be a volume's, each with the one that a node may have in its place.
var zoneLabels = map[string]string{
	corev1.LabelTopologyZone: corev1.LabelTopologyZone, corev1.LabelFailureDomainBetaZone: corev1.LabelTopologyZone,
	corev1.LabelTopologyRegion: corev1.LabelTopologyRegion, corev1.LabelFailureDomainBetaRegion: corev1.LabelTopologyRegion,
}

// abroad tells whether the labels of a volume name another zone or region than a node's. One
// without such labels is at home everywhere.
func abroad(v *corev1.PersistentVolume, node *corev1.Node) bool {
	located, other := false, false
	for label, newer := range zoneLabels {
		at, has := node.Labels[label]
		if located = located || has; v.Labels[label] == "" {
			continue
		}
		if !has {
			at = node.Labels[newer]
		}
		zones, err := volumehelpers.LabelZonesToSet(v.Labels[label])
		other = other || err == nil && !zones.Has(at)
	}
	return located && other
}

// targetsOf are the iSCSI disks that a pod names itself.
func targetsOf(pod *corev1.Pod) (all []*corev1.ISCSIVolumeSource) {
	for i := range pod.Spec.Volumes {
		if target := pod.Spec.Volumes[i].ISCSI; target != nil {
			all = append(all, target)
		}
	}
	return all
}

// contests tells whether a pod of the machine has one of these too, and one of the two writes.
func (m *machine) contests(targets []*corev1.ISCSIVolumeSource) bool {
	for _, own := range targets {
		for _, t := range m.tenants {
			if slices.ContainsFunc(t.targets, func(other *corev1.ISCSIVolumeSource) bool {
				return other.IQN == own.IQN && (!other.ReadOnly || !own.ReadOnly)
			}) {
				return true
			}
		}
	}
	return false
}

// overloads tells whether the pod would bring a machine more volumes of a driver than it takes.
func (c *claims) overloads(m *machine) bool {
	node := lookup[*storagev1.CSINode](c.state, api.CSINodes, "", m.name)
	return node != nil && slices.ContainsFunc(node.Spec.Drivers, func(d storagev1.CSINodeDriver) bool {
		return d.Allocatable != nil && d.Allocatable.Count != nil && c.exceeds(m, d.Name, int(*d.Allocatable.Count))
	})
}

func (c *claims) exceeds(m *machine, driver string, most int) bool {
	there := map[disk]bool{}
	for _, t := range m.tenants {
		for _, key := range t.claims {
			if d := c.state.diskOf(key); d.driver == driver {
				there[d] = true
			}
		}
	}
	brought := map[disk]bool{}
	for _, d := range c.disks {
		if d.driver == driver && !there[d] {
			brought[d] = true
		}
	}
	if len(brought) == 0 {
		return false
	}
	for _, volume := range m.attached { // also those whose pods have gone
		if d, _ := c.state.volumesDisk(volume); d.driver == driver {
			there[d] = true
		}
	}
	return len(there)+len(brought) > most
}

// seeAttachment takes one in; nil is gone, which may make room.
func (s *state) seeAttachment(name string, a *storagev1.VolumeAttachment) {
	if was := s.attachments[name]; was != nil {
		delete(was.attached, name)
		delete(s.attachments, name)
	}
	if s.restocked = s.restocked || a == nil; a == nil || a.Spec.Source.PersistentVolumeName == nil {
		return
	}
	m := s.machine(a.Spec.NodeName)
	if m.attached == nil {
		m.attached = map[string]string{}
	}
	m.attached[name], s.attachments[name] = *a.Spec.Source.PersistentVolumeName, m
}

// disk is a volume of a CSI driver: by its handle, or by the claim for which it will be made.
type disk struct {
	driver, handle string
	claim          api.Key
}

func (s *state) volumesDisk(name string) (disk, bool) {
	v := lookup[*corev1.PersistentVolume](s, api.Volumes, "", name)
	if v == nil || v.Spec.CSI == nil {
		return disk{}, false
	}
	return disk{driver: v.Spec.CSI.Driver, handle: v.Spec.CSI.VolumeHandle}, true
}

// diskOf is the one that a claim has or will have; without a driver if none.
func (s *state) diskOf(key api.Key) disk {
	claim := lookup[*corev1.PersistentVolumeClaim](s, api.Claims, key.Namespace, key.Name)
	if claim == nil {
		return disk{}
	}
	if _, bound := s.hub.Get(api.Key{Resource: api.Volumes, Name: claim.Spec.VolumeName}); bound {
		d, _ := s.volumesDisk(claim.Spec.VolumeName)
		return d
	}
	if class := lookup[*storagev1.StorageClass](s, api.StorageClasses, "", storagehelpers.GetPersistentVolumeClaimClass(claim)); class != nil {
		return disk{driver: class.Provisioner, claim: key}
	}
	return disk{}
}
