package scheduler

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	volumehelpers "k8s.io/cloud-provider/volume/helpers"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// This file corresponds to kube-scheduler's VolumeZone, VolumeRestrictions and NodeVolumeLimits filters.

// zoneLabels maps each topology label of a volume to the label that a node may have instead.
var zoneLabels = map[string]string{
	corev1.LabelTopologyZone: corev1.LabelTopologyZone, corev1.LabelFailureDomainBetaZone: corev1.LabelTopologyZone,
	corev1.LabelTopologyRegion: corev1.LabelTopologyRegion, corev1.LabelFailureDomainBetaRegion: corev1.LabelTopologyRegion,
}

// zoneConflicts reports whether the volume's labels exclude the node's zone or region. A volume or node
// without any such label never conflicts.
func zoneConflicts(v *corev1.PersistentVolume, node *corev1.Node) bool {
	nodeHasZone, mismatch := false, false
	for label, newer := range zoneLabels {
		nodeZone, has := node.Labels[label]
		nodeHasZone = nodeHasZone || has
		if v.Labels[label] == "" {
			continue
		}
		if !has {
			nodeZone = node.Labels[newer]
		}
		zones, err := volumehelpers.LabelZonesToSet(v.Labels[label])
		if err == nil && !zones.Has(nodeZone) {
			mismatch = true
		}
	}
	return nodeHasZone && mismatch
}

// iscsiVolumesOf returns the pod's inline iSCSI volumes.
func iscsiVolumesOf(pod *corev1.Pod) (all []*corev1.ISCSIVolumeSource) {
	for i := range pod.Spec.Volumes {
		if target := pod.Spec.Volumes[i].ISCSI; target != nil {
			all = append(all, target)
		}
	}
	return all
}

// hasDiskConflict reports whether a pod on the node uses one of targets, unless both uses are read-only.
func (ni *nodeInfo) hasDiskConflict(targets []*corev1.ISCSIVolumeSource) bool {
	for _, own := range targets {
		for _, t := range ni.pods {
			if slices.ContainsFunc(t.iscsiVolumes, func(other *corev1.ISCSIVolumeSource) bool {
				return other.IQN == own.IQN && (!other.ReadOnly || !own.ReadOnly)
			}) {
				return true
			}
		}
	}
	return false
}

// requiresRegistration reports whether a CSI driver keeps its volumes' pods off the nodes where it has not registered.
func (s *state) requiresRegistration(name string) bool {
	driver := journal.MustGet[*storagev1.CSIDriver](s.hub, "", name)
	return driver != nil && ptr.Deref(driver.Spec.PreventPodSchedulingIfMissing, false)
}

// missingDriver returns a required CSI driver that is not registered on the node, or "".
func (c *podVolumes) missingDriver(ni *nodeInfo) string {
	for _, name := range c.requiredDrivers {
		node := journal.MustGet[*storagev1.CSINode](c.state.hub, "", ni.name)
		if node == nil || !slices.ContainsFunc(node.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == name }) {
			return name
		}
	}
	return ""
}

// exceedsVolumeLimits reports whether the pod's volumes would exceed a CSI driver's limit on the node.
func (c *podVolumes) exceedsVolumeLimits(ni *nodeInfo) bool {
	node := journal.MustGet[*storagev1.CSINode](c.state.hub, "", ni.name)
	return node != nil && slices.ContainsFunc(node.Spec.Drivers, func(d storagev1.CSINodeDriver) bool {
		return d.Allocatable != nil && d.Allocatable.Count != nil && c.exceedsDriverLimit(ni, d.Name, int(*d.Allocatable.Count))
	})
}

func (c *podVolumes) exceedsDriverLimit(ni *nodeInfo, driver string, limit int) bool {
	attached := map[csiVolume]bool{}
	for _, pod := range ni.pods {
		for _, key := range pod.claims {
			if csi := c.state.csiVolumeOfPVC(key); csi.driver == driver {
				attached[csi] = true
			}
		}
	}
	added := map[csiVolume]bool{}
	for _, csi := range c.csiVolumes {
		if csi.driver == driver && !attached[csi] {
			added[csi] = true
		}
	}
	if len(added) == 0 {
		return false
	}
	for _, volume := range ni.attached { // includes volumes whose pods are already deleted
		if csi, _ := c.state.csiVolumeOfPV(volume); csi.driver == driver {
			attached[csi] = true
		}
	}
	return len(attached)+len(added) > limit
}

// updateAttachment records a VolumeAttachment. a is nil after a deletion, which may make pods schedulable.
func (s *state) updateAttachment(name string, a *storagev1.VolumeAttachment) {
	if old := s.attachments[name]; old != nil {
		delete(old.attached, name)
		delete(s.attachments, name)
		s.dropIfUnused(old)
	}
	if a == nil {
		s.storageChanged = true
		return
	}
	if a.Spec.Source.PersistentVolumeName == nil {
		return
	}
	ni := s.ensureNodeInfo(a.Spec.NodeName)
	if ni.attached == nil {
		ni.attached = map[string]string{}
	}
	ni.attached[name] = *a.Spec.Source.PersistentVolumeName
	s.attachments[name] = ni
}

// csiVolume identifies a CSI volume by its handle or, before provisioning, by its PVC.
type csiVolume struct {
	driver, handle string
	claim          api.Key
}

func (s *state) csiVolumeOfPV(name string) (csiVolume, bool) {
	v := journal.MustGet[*corev1.PersistentVolume](s.hub, "", name)
	if v == nil || v.Spec.CSI == nil {
		return csiVolume{}, false
	}
	return csiVolume{driver: v.Spec.CSI.Driver, handle: v.Spec.CSI.VolumeHandle}, true
}

// csiVolumeOfPVC returns the CSI volume that a PVC has or will have, or the zero value.
func (s *state) csiVolumeOfPVC(key api.Key) csiVolume {
	claim := journal.MustGet[*corev1.PersistentVolumeClaim](s.hub, key.Namespace, key.Name)
	if claim == nil {
		return csiVolume{}
	}
	if _, bound := s.hub.Get(api.Key{Resource: api.Volumes, Name: claim.Spec.VolumeName}); bound {
		d, _ := s.csiVolumeOfPV(claim.Spec.VolumeName)
		return d
	}
	if class := journal.MustGet[*storagev1.StorageClass](s.hub, "", storagehelpers.GetPersistentVolumeClaimClass(claim)); class != nil {
		return csiVolume{driver: class.Provisioner, claim: key}
	}
	return csiVolume{}
}
