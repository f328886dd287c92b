package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/component-helpers/storage/ephemeral"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	v1helper "k8s.io/kubernetes/pkg/apis/core/v1/helper"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// podVolumes holds the constraints that a pod's PVCs put on its node, following kube-scheduler's
// VolumeBinding plugin. It is nil for a pod without PVCs.
type podVolumes struct {
	state           *state
	blocked         string // if set, why the pod cannot be scheduled to any node yet
	bound           []*corev1.PersistentVolume
	unbound         []unboundClaim // PVCs with a selected node first, then by ascending size
	available       []*corev1.PersistentVolume
	conflictingPods []api.Key             // other assigned pods that use one of the ReadWriteOncePod PVCs
	atMostOnce      bool                  // a volume has automatic failover, so the pod needs fencing
	csiVolumes      map[api.Key]csiVolume // by PVC
	requiredDrivers []string              // the CSI drivers that must be registered on the node
}

// unboundClaim is a PVC whose binding is delayed until the pod has a node.
type unboundClaim struct {
	*corev1.PersistentVolumeClaim
	class          *storagev1.StorageClass
	tracksCapacity bool              // the CSI driver publishes CSIStorageCapacity objects
	withCapacity   []labels.Selector // the nodes with enough capacity for this PVC
}

func (s *state) podVolumesOf(pod *corev1.Pod) *podVolumes {
	if len(api.ClaimsOf(pod)) == 0 {
		return nil
	}
	c := &podVolumes{state: s, csiVolumes: map[api.Key]csiVolume{}}
	for i := range pod.Spec.Volumes {
		c.blocked = c.add(pod, &pod.Spec.Volumes[i])
		if c.blocked != "" {
			return c
		}
	}
	if len(c.unbound) > 0 {
		c.available = slices.AppendSeq(c.available, maps.Values(s.volumes))
	}
	slices.SortFunc(c.available, func(a, b *corev1.PersistentVolume) int { return strings.Compare(a.Name, b.Name) })
	slices.SortStableFunc(c.unbound, func(a, b unboundClaim) int {
		return cmp.Or(strings.Compare(b.Annotations[storagehelpers.AnnSelectedNode], a.Annotations[storagehelpers.AnnSelectedNode]),
			a.Spec.Resources.Requests.Storage().Cmp(*b.Spec.Resources.Requests.Storage()))
	})
	return c
}

// add records the PVC of volume v, if any. It returns why that PVC blocks scheduling, or "".
func (c *podVolumes) add(pod *corev1.Pod, v *corev1.Volume) string {
	key := api.Key{Resource: api.Claims, Namespace: pod.Namespace, Name: api.ClaimOf(pod, v)}
	if _, twice := c.csiVolumes[key]; twice || key.Name == "" {
		return ""
	}
	claim := journal.MustGet[*corev1.PersistentVolumeClaim](c.state.hub, key.Namespace, key.Name)
	switch {
	case claim == nil:
		return fmt.Sprintf("persistentvolumeclaim %q not found", key.Name)
	case claim.DeletionTimestamp != nil:
		return fmt.Sprintf("persistentvolumeclaim %q is being deleted", key.Name)
	case v.Ephemeral != nil && ephemeral.VolumeIsForPod(pod, claim) != nil:
		return fmt.Sprintf("persistentvolumeclaim %q was not created for this pod", key.Name)
	}
	c.csiVolumes[key] = c.state.csiVolumeOfPVC(key)
	if driver := c.csiVolumes[key].driver; c.state.requiresRegistration(driver) {
		c.requiredDrivers = append(c.requiredDrivers, driver)
	}
	if slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteOncePod) {
		for _, r := range c.state.hub.Index(api.Claiming(key), "pods") {
			if _, placed := c.state.assigned[r.Key]; placed && r.Key != api.KeyOf(pod) {
				c.conflictingPods = append(c.conflictingPods, r.Key)
			}
		}
	}
	if claim.Spec.VolumeName != "" && metav1.HasAnnotation(claim.ObjectMeta, storagehelpers.AnnBindCompleted) {
		return c.addBound(claim)
	}
	class := journal.MustGet[*storagev1.StorageClass](c.state.hub, "", storagehelpers.GetPersistentVolumeClaimClass(claim))
	bindingDelayed := claim.Spec.VolumeName == "" && class != nil && waitsForConsumer(class)
	if !bindingDelayed {
		return "pod has unbound immediate PersistentVolumeClaims"
	}
	c.unbound = append(c.unbound, c.state.newUnboundClaim(claim, class))
	return ""
}

// waitsForConsumer reports whether the class's PVCs are bound only once a pod has a node. The built-in
// provisioner waits in either binding mode.
func waitsForConsumer(class *storagev1.StorageClass) bool {
	return *class.VolumeBindingMode != storagev1.VolumeBindingImmediate || class.Provisioner == persistent.Provisioner
}

// addBound records the volume of a bound PVC. It returns why that volume blocks scheduling, or "".
// Only the volumes of Troupe's built-in provisioner have a status to check.
func (c *podVolumes) addBound(claim *corev1.PersistentVolumeClaim) string {
	v := journal.MustGet[*corev1.PersistentVolume](c.state.hub, "", claim.Spec.VolumeName)
	if v == nil {
		return fmt.Sprintf("persistentvolumeclaim %q bound to non-existent persistentvolume %q", claim.Name, claim.Spec.VolumeName)
	}
	c.bound = append(c.bound, v)
	if !persistent.Ours(v) {
		return ""
	}
	switch status, err := persistent.StatusOf(v); {
	case err != nil:
		return err.Error()
	case status.Disk == "":
		return fmt.Sprintf("persistentvolumeclaim %q has no data until a restore or import succeeds", claim.Name)
	case status.Held():
		return fmt.Sprintf("persistentvolumeclaim %q is being moved, restored or imported", claim.Name)
	default:
		options, _ := volumepolicy.OptionsOf(status.Parameters, claim.Annotations) // the API has validated both
		c.atMostOnce = c.atMostOnce || options.FailOver
		return ""
	}
}

func (s *state) newUnboundClaim(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) unboundClaim {
	u := unboundClaim{PersistentVolumeClaim: claim, class: class}
	driver := journal.MustGet[*storagev1.CSIDriver](s.hub, "", class.Provisioner)
	u.tracksCapacity = driver != nil && driver.Spec.StorageCapacity != nil && *driver.Spec.StorageCapacity
	if !u.tracksCapacity {
		return u
	}
	for _, capacity := range journal.MustList[*storagev1.CSIStorageCapacity](s.hub, "") {
		maxSize := cmp.Or(capacity.MaximumVolumeSize, capacity.Capacity)
		if capacity.StorageClassName != class.Name || maxSize == nil || maxSize.Cmp(*claim.Spec.Resources.Requests.Storage()) < 0 {
			continue
		}
		if selector, err := metav1.LabelSelectorAsSelector(capacity.NodeTopology); err == nil {
			u.withCapacity = append(u.withCapacity, selector)
		}
	}
	return u
}

// filterBinding checks that the node can access the bound volumes and bind the remaining PVCs.
func (c *podVolumes) filterBinding(ni *nodeInfo) []filterFailure {
	if c == nil {
		return nil
	}
	for _, v := range c.bound {
		if storagehelpers.CheckNodeAffinity(v, ni.node.Labels) != nil {
			return []filterFailure{{kind: volumeNodeConflict, volume: v}}
		}
		if zoneConflicts(v, ni.node) {
			return []filterFailure{{kind: volumeZoneConflict}}
		}
	}
	_, failures := c.match(ni.node)
	return failures
}

// match returns the PersistentVolume that each unbound PVC would get on node. A nil entry needs provisioning.
func (c *podVolumes) match(node *corev1.Node) (volumes []*corev1.PersistentVolume, failures []filterFailure) {
	taken := map[string]*corev1.PersistentVolume{}
	for _, u := range c.unbound {
		var v *corev1.PersistentVolume
		chosen, provisioning := u.Annotations[storagehelpers.AnnSelectedNode]
		if !provisioning {
			v, _ = storagehelpers.FindMatchingVolume(u.PersistentVolumeClaim, c.available, node, taken, true, true) // the API has checked the selector
		}
		volumes = append(volumes, v)
		switch {
		case v != nil:
			taken[v.Name] = v
		case provisioning && chosen != node.Name,
			u.class.Provisioner == storagehelpers.NotSupportedProvisioner,
			!v1helper.MatchTopologySelectorTerms(u.class.AllowedTopologies, node.Labels),
			u.class.Provisioner == persistent.Provisioner && volumepolicy.Unfit(u.PersistentVolumeClaim) != "":
			// No volume can be provisioned here: provisioning has begun on another node, the class has only static
			// volumes or excludes this node, or the PVC needs a feature that built-in volumes lack, such as Block
			// mode.
			return nil, []filterFailure{{kind: volumeBindConflict}}
		case provisioning: // skip the capacity check: the reported capacity may already exclude this volume
		case slices.Contains(strings.Split(u.Annotations[persistent.RefusedAnnotation], ","), node.Name), // the node has already refused this PVC
			u.tracksCapacity && !slices.ContainsFunc(u.withCapacity, func(s labels.Selector) bool { return s.Matches(labels.Set(node.Labels)) }):
			return nil, []filterFailure{{kind: insufficientStorage}}
		}
	}
	return volumes, nil
}

// bind returns the outstanding writes that pre-bind PersistentVolumes or request provisioning on node.
// It also marks those volumes as bound in the scheduler's cache, so that the next pod cannot take them before the
// writes are committed.
func (c *podVolumes) bind(node *corev1.Node) (changes []command.Change) {
	volumes, _ := c.match(node)
	for i, v := range volumes {
		claim := c.unbound[i].PersistentVolumeClaim
		if v != nil {
			if bound, changed, err := storagehelpers.GetBindVolumeToClaim(v, claim); changed && err == nil {
				c.state.volumes[v.Name] = bound
				changes = append(changes, command.Replace(v, bound))
			}
			continue
		}
		// The built-in provisioner needs no backoff, because RefusedAnnotation excludes the nodes that refused the PVC.
		if c.unbound[i].class.Provisioner != persistent.Provisioner {
			// The zero time also cancels a backoff that a second pod of the PVC started before the selection was committed.
			c.state.provisioning[api.KeyOf(claim)] = time.Time{}
		}
		if !storagehelpers.IsDelayBindingProvisioning(claim) {
			updated := claim.DeepCopy()
			metav1.SetMetaDataAnnotation(&updated.ObjectMeta, storagehelpers.AnnSelectedNode, node.Name)
			changes = append(changes, command.Replace(claim, updated))
		}
	}
	return changes
}

// filterUsage checks the constraints that depend on other pods: ReadWriteOncePod and volume limits, which
// are known only once the driver has registered.
func (c *podVolumes) filterUsage(ni *nodeInfo) []filterFailure {
	if c == nil {
		return nil
	}
	// A user of the PVC conflicts unless simulated preemption has removed it from this node.
	if slices.ContainsFunc(c.conflictingPods, func(rival api.Key) bool { return c.state.assigned[rival].node != ni.name || ni.pods[rival] != nil }) {
		return []filterFailure{{kind: readWriteOncePodConflict}}
	}
	if driver := c.missingDriver(ni); driver != "" {
		return []filterFailure{{kind: driverMissing, driver: driver}}
	}
	if c.exceedsVolumeLimits(ni) {
		return []filterFailure{{kind: volumeLimitExceeded}}
	}
	return nil
}

// updateStorage handles a change to a storage object. object is nil after a deletion.
func (s *state) updateStorage(key api.Key, object api.Object) {
	s.storageChanged = true
	if claim, isClaim := object.(*corev1.PersistentVolumeClaim); !isClaim || claim.Spec.VolumeName != "" {
		delete(s.provisioning, key)
	}
	if key.Resource != api.Volumes {
		return
	}
	delete(s.volumes, key.Name)
	// A statically provisioned volume stays a candidate when bound, because its PVC may not show the binding yet.
	if v, ok := object.(*corev1.PersistentVolume); ok && (v.Annotations[storagehelpers.AnnDynamicallyProvisioned] == "" || v.Status.Phase != corev1.VolumeBound) {
		s.volumes[key.Name] = v
	}
}
