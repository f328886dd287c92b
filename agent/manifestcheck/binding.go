package manifestcheck

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// bind gives the claims the PersistentVolumes that Kubernetes' binder would, and warns about those that stay Pending.
func (c *cluster) bind(claims []*claim) {
	var volumes []*corev1.PersistentVolume
	for _, pv := range journal.MustList[*corev1.PersistentVolume](c.agent.Replica(), "") {
		pv = pv.DeepCopy()
		pv.Status.Phase = corev1.VolumeAvailable
		if pv.Spec.ClaimRef != nil {
			pv.Spec.ClaimRef.UID = "" // the API server has reported that of another cluster
		}
		volumes = append(volumes, pv)
	}
	taken := map[string]*corev1.PersistentVolume{}
	for _, namesVolume := range []bool{true, false} { // a PVC that names its volume goes first
		for _, pvc := range claims {
			if namesVolume != (pvc.Spec.VolumeName != "") {
				continue
			}
			if pvc.volume = findVolume(pvc.DeepCopy(), volumes, taken); pvc.volume != nil {
				taken[pvc.volume.Name] = pvc.volume
			} else if cause := c.whyPending(pvc.PersistentVolumeClaim, volumes); cause != "" {
				pvc.origin.warn(pvc.path + cause)
			}
		}
	}
}

// findVolume returns the best volume for pvc, which it modifies, or nil. Node affinity is ignored.
func findVolume(pvc *corev1.PersistentVolumeClaim, volumes []*corev1.PersistentVolume, taken map[string]*corev1.PersistentVolume) *corev1.PersistentVolume {
	var candidates []*corev1.PersistentVolume
	for _, pv := range volumes {
		isNamed := pv.Name == pvc.Spec.VolumeName
		if isNamed && storagehelpers.IsVolumeBoundToClaim(pv, pvc) { // the binder checks nothing if each names the other
			return pv
		}
		if (isNamed || pvc.Spec.VolumeName == "") && storagehelpers.CheckAccessModes(pvc, pv) {
			candidates = append(candidates, pv)
		}
	}
	if pvc.Spec.VolumeName != "" {
		pvc.Spec.Selector = nil
	}
	const delayBinding, attributeClasses = false, true
	pv, _ := storagehelpers.FindMatchingVolume(pvc, candidates, nil, taken, delayBinding, attributeClasses) // the API has checked the selector
	return pv
}

// whyPending explains why no volume is provisioned for a PVC that none of volumes matches. It returns "" if one may
// be provisioned, or if the API server has reported the cause.
func (c *cluster) whyPending(pvc *corev1.PersistentVolumeClaim, volumes []*corev1.PersistentVolume) string {
	const criteria = "compare their class, size, access modes and volume mode"
	name := storagehelpers.GetPersistentVolumeClaimClass(pvc)
	class, hasClass := c.storageClass(name)
	isStatic := name == "" || slices.ContainsFunc(volumes, func(pv *corev1.PersistentVolume) bool { return pv.Spec.StorageClassName == name })
	if hasClass {
		isStatic = class.Provisioner == storagehelpers.NotSupportedProvisioner
	}
	switch volume := pvc.Spec.VolumeName; {
	case pvc.Annotations[storagehelpers.AnnBindCompleted] != "":
	case volume != "" && journal.MustGet[*corev1.PersistentVolume](c.agent.Replica(), "", volume) == nil:
		return fmt.Sprintf("spec.volumeName: the PersistentVolume %q does not exist, so the PVC stays Pending: create it, or remove the field", volume)
	case volume != "":
		return fmt.Sprintf("spec.volumeName: the PersistentVolume %q belongs to another PVC or does not match, so this PVC of the class %q stays Pending: %s", volume, name, criteria)
	case isStatic:
		return fmt.Sprintf("spec.storageClassName: the class %q has no provisioner and no free PersistentVolume that matches, so the PVC stays Pending: create one, or %s", name, criteria)
	case hasClass && class.Provisioner == persistent.Provisioner:
		return volumepolicy.Unfit(pvc)
	}
	return ""
}
