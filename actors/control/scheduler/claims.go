package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/component-helpers/storage/ephemeral"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	v1helper "k8s.io/kubernetes/pkg/apis/core/v1/helper"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
)

// claims is what those of a pod ask of its machine, by the rules of Kubernetes' volume
// binder. Nil: it has none.
type claims struct {
	state   *state
	waits   string // why no machine will do for now
	bound   []*corev1.PersistentVolume
	unbound []unbound // those that have their node first, then the smallest
	free    []*corev1.PersistentVolume
	rivals  []api.Key        // pods that have a claim which is for one pod alone
	once    bool             // a volume fails over by itself
	disks   map[api.Key]disk // by claim
}

// unbound is a claim that gets its volume where the pod goes.
type unbound struct {
	*corev1.PersistentVolumeClaim
	class   *storagev1.StorageClass
	counted bool              // its driver says where it has room
	rooms   []labels.Selector // for this claim
}

func lookup[T api.Object](s *state, resource, namespace, name string) T {
	o, _ := reconcile.Lookup(s.hub)(api.Key{Resource: resource, Namespace: namespace, Name: name}).(T)
	return o
}

func (s *state) claimsOf(pod *corev1.Pod) *claims {
	if len(api.ClaimsOf(pod)) == 0 {
		return nil
	}
	c := &claims{state: s, disks: map[api.Key]disk{}}
	for i := range pod.Spec.Volumes {
		if c.waits = c.add(pod, &pod.Spec.Volumes[i]); c.waits != "" {
			return c
		}
	}
	if len(c.unbound) > 0 {
		for _, v := range s.volumes {
			c.free = append(c.free, v)
		}
	}
	slices.SortFunc(c.free, func(a, b *corev1.PersistentVolume) int { return strings.Compare(a.Name, b.Name) })
	slices.SortStableFunc(c.unbound, func(a, b unbound) int {
		return cmp.Or(strings.Compare(b.Annotations[storagehelpers.AnnSelectedNode], a.Annotations[storagehelpers.AnnSelectedNode]),
			a.Spec.Resources.Requests.Storage().Cmp(*b.Spec.Resources.Requests.Storage()))
	})
	return c
}

// add takes in the claim of a volume, or says what it waits for.
func (c *claims) add(pod *corev1.Pod, v *corev1.Volume) string {
	key := api.Key{Resource: api.Claims, Namespace: pod.Namespace, Name: api.ClaimOf(pod, v)}
	if _, twice := c.disks[key]; twice || key.Name == "" {
		return ""
	}
	claim := lookup[*corev1.PersistentVolumeClaim](c.state, api.Claims, key.Namespace, key.Name)
	switch {
	case claim == nil:
		return fmt.Sprintf("persistentvolumeclaim %q not found", key.Name)
	case claim.DeletionTimestamp != nil:
		return fmt.Sprintf("persistentvolumeclaim %q is being deleted", key.Name)
	case v.Ephemeral != nil && ephemeral.VolumeIsForPod(pod, claim) != nil:
		return fmt.Sprintf("persistentvolumeclaim %q was not created for this pod", key.Name)
	}
	c.disks[key] = c.state.diskOf(key)
	if slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteOncePod) {
		for _, r := range c.state.hub.Index(api.Claiming(key), "pods") {
			if _, placed := c.state.where[r.Key]; placed && r.Key != api.KeyOf(pod) {
				c.rivals = append(c.rivals, r.Key)
			}
		}
	}
	if claim.Spec.VolumeName != "" && metav1.HasAnnotation(claim.ObjectMeta, storagehelpers.AnnBindCompleted) {
		return c.addBound(claim)
	}
	class := lookup[*storagev1.StorageClass](c.state, api.StorageClasses, "", storagehelpers.GetPersistentVolumeClaimClass(claim))
	if claim.Spec.VolumeName != "" || class == nil || *class.VolumeBindingMode == storagev1.VolumeBindingImmediate && class.Provisioner != persistent.Provisioner {
		return "pod has unbound immediate PersistentVolumeClaims"
	}
	c.unbound = append(c.unbound, c.state.unbound(claim, class))
	return ""
}

func (c *claims) addBound(claim *corev1.PersistentVolumeClaim) string {
	v := lookup[*corev1.PersistentVolume](c.state, api.Volumes, "", claim.Spec.VolumeName)
	if v == nil {
		return fmt.Sprintf("persistentvolumeclaim %q bound to non-existent persistentvolume %q", claim.Name, claim.Spec.VolumeName)
	}
	if c.bound = append(c.bound, v); !persistent.Ours(v) {
		return ""
	}
	switch status, err := persistent.StatusOf(v); {
	case err != nil:
		return err.Error()
	case status.Held():
		return fmt.Sprintf("persistentvolumeclaim %q is being moved or restored", claim.Name)
	default:
		options, _ := persistent.OptionsOf(status.Parameters, claim.Annotations) // the API has validated both
		c.once = c.once || options.FailOver
		return ""
	}
}

func (s *state) unbound(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) unbound {
	u := unbound{PersistentVolumeClaim: claim, class: class}
	driver := lookup[*storagev1.CSIDriver](s, api.CSIDrivers, "", class.Provisioner)
	if u.counted = driver != nil && driver.Spec.StorageCapacity != nil && *driver.Spec.StorageCapacity; !u.counted {
		return u
	}
	for _, r := range s.hub.List(api.Capacities, "") {
		room := reconcile.Object(r).(*storagev1.CSIStorageCapacity)
		most := cmp.Or(room.MaximumVolumeSize, room.Capacity)
		if room.StorageClassName != class.Name || most == nil || most.Cmp(*claim.Spec.Resources.Requests.Storage()) < 0 {
			continue
		}
		if where, err := metav1.LabelSelectorAsSelector(room.NodeTopology); err == nil {
			u.rooms = append(u.rooms, where)
		}
	}
	return u
}

// against is what the volumes have against a machine, whatever pods it has.
func (c *claims) against(m *machine) []obstacle {
	if c == nil {
		return nil
	}
	for _, v := range c.bound {
		if storagehelpers.CheckNodeAffinity(v, m.node.Labels) != nil {
			return []obstacle{{kind: distant}}
		}
		if abroad(v, m.node) {
			return []obstacle{{kind: outOfZone}}
		}
	}
	_, against := c.match(m.node)
	return against
}

// match is the volume that each unbound claim would get on a node; nil: a new one.
func (c *claims) match(node *corev1.Node) (volumes []*corev1.PersistentVolume, against []obstacle) {
	taken := map[string]*corev1.PersistentVolume{}
	for _, u := range c.unbound {
		var v *corev1.PersistentVolume
		chosen, begun := u.Annotations[storagehelpers.AnnSelectedNode]
		if !begun {
			v, _ = storagehelpers.FindMatchingVolume(u.PersistentVolumeClaim, c.free, node, taken, true, true) // the API has checked the selector
		}
		switch volumes = append(volumes, v); {
		case v != nil:
			taken[v.Name] = v
		case begun && chosen != node.Name || u.class.Provisioner == storagehelpers.NotSupportedProvisioner || !v1helper.MatchTopologySelectorTerms(u.class.AllowedTopologies, node.Labels),
			u.class.Provisioner == persistent.Provisioner && persistent.Unfit(u.PersistentVolumeClaim) != "":
			return nil, []obstacle{{kind: unbindable}}
		case begun: // the room that it takes may have been reported as gone
		case slices.Contains(strings.Split(u.Annotations[persistent.RefusedAnnotation], ","), node.Name),
			u.counted && !slices.ContainsFunc(u.rooms, func(s labels.Selector) bool { return s.Matches(labels.Set(node.Labels)) }):
			return nil, []obstacle{{kind: cramped}}
		}
	}
	return volumes, nil
}

// bind is what is still to be written for the claims to get their volumes on a node.
func (c *claims) bind(node *corev1.Node) (changes []command.Change) {
	volumes, _ := c.match(node)
	for i, v := range volumes {
		claim := c.unbound[i].PersistentVolumeClaim
		if v != nil {
			if given, changed, err := storagehelpers.GetBindVolumeToClaim(v, claim); changed && err == nil {
				c.state.volumes[v.Name] = given
				changes = append(changes, command.Replace(v, given))
			}
		} else if !storagehelpers.IsDelayBindingProvisioning(claim) {
			told := claim.DeepCopy()
			metav1.SetMetaDataAnnotation(&told.ObjectMeta, storagehelpers.AnnSelectedNode, node.Name)
			changes = append(changes, command.Replace(claim, told))
		}
	}
	return changes
}

// crowded is what the volumes of other pods have against a machine.
func (c *claims) crowded(m *machine) []obstacle {
	if c == nil {
		return nil
	}
	if slices.ContainsFunc(c.rivals, func(rival api.Key) bool { return c.state.where[rival].node != m.name || m.tenants[rival] != nil }) {
		return []obstacle{{kind: claimed}}
	}
	if c.overloads(m) {
		return []obstacle{{kind: attached}}
	}
	return nil
}

// seeStorage takes in a change of what claims depend on.
func (s *state) seeStorage(key api.Key, object api.Object) {
	if s.restocked = true; key.Resource != api.Volumes {
		return
	}
	delete(s.volumes, key.Name)
	// One that was made by hand stays in view when it is bound: its claim may not say so yet.
	if v, ok := object.(*corev1.PersistentVolume); ok && (v.Annotations[storagehelpers.AnnDynamicallyProvisioned] == "" || v.Status.Phase != corev1.VolumeBound) {
		s.volumes[key.Name] = v
	}
}
