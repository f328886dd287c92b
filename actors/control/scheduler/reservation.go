package scheduler

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/deviceallocation"
)

// A pod is bound only after its ResourceClaims are stored as allocated and reserved for it. Each Decide reads the
// allocations from the hub, and has only one commit in flight, so a new leader cannot allocate a device twice.

// claimUpdate is a ResourceClaim that the current Decide changes. The changes for several pods become one write.
type claimUpdate struct{ stored, updated *resourcev1.ResourceClaim }

// claim returns a ResourceClaim with the changes of the current Decide, or nil.
func (s *state) claim(key api.Key) *resourcev1.ResourceClaim {
	if u, changed := s.claimUpdates[key]; changed {
		return u.updated
	}
	return journal.MustGet[*resourcev1.ResourceClaim](s.hub, key.Namespace, key.Name)
}

func (s *state) inventory() deviceallocation.Inventory {
	claims := journal.MustList[*resourcev1.ResourceClaim](s.hub, "")
	for _, u := range s.claimUpdates {
		if u.stored.Status.Allocation == nil { // a deallocation frees its devices only once it is stored
			claims = append(claims, u.updated)
		}
	}
	return deviceallocation.Inventory{
		Classes:    journal.MustList[*resourcev1.DeviceClass](s.hub, ""),
		Slices:     journal.MustList[*resourcev1.ResourceSlice](s.hub, ""),
		TaintRules: journal.MustList[*resourcev1.DeviceTaintRule](s.hub, ""),
		Claims:     claims,
	}
}

// editClaim returns the copy of a claim that is written at the end of the current Decide.
func (s *state) editClaim(claim *resourcev1.ResourceClaim) *resourcev1.ResourceClaim {
	key := api.KeyOf(claim)
	if _, changed := s.claimUpdates[key]; !changed {
		s.claimUpdates[key] = claimUpdate{claim, claim.DeepCopy()}
	}
	return s.claimUpdates[key].updated
}

// takeClaimUpdates returns the writes of the claims that the current Decide has changed.
func (s *state) takeClaimUpdates() (changes []command.Change) {
	for _, key := range slices.SortedFunc(maps.Keys(s.claimUpdates), api.Key.Compare) {
		u := s.claimUpdates[key]
		changes = append(changes, command.Replace(u.stored, u.updated))
	}
	clear(s.claimUpdates)
	return changes
}

// reserve allocates the pod's claims on node, and reserves them for the pod. It reports whether the pod must wait for
// those writes.
func (d *podDevices) reserve(node string, pod *corev1.Pod, now time.Time) (pending bool) {
	if d == nil {
		return false
	}
	for i, claim := range d.unallocated {
		updated := d.state.editClaim(claim)
		updated.Status.Allocation = &d.nodes[node].allocations[i]
		updated.Status.Allocation.AllocationTimestamp = new(metav1.NewTime(now.Truncate(time.Second)))
		if !slices.Contains(updated.Finalizers, resourcev1.Finalizer) { // tells the claim controller to deallocate it later
			updated.Finalizers = append(updated.Finalizers, resourcev1.Finalizer)
		}
	}
	for _, claim := range slices.Concat(d.allocated, d.unallocated) {
		if !isReservedFor(claim, pod) {
			status := &d.state.editClaim(claim).Status
			status.ReservedFor = append(status.ReservedFor, resourcev1.ResourceClaimConsumerReference{Resource: "pods", Name: pod.Name, UID: pod.UID})
			pending = true
		}
	}
	return pending
}

// forgetReservations stops assuming a node for the pods that wait for a claim's write, which has failed.
func (s *state) forgetReservations(claim *resourcev1.ResourceClaim) {
	for _, user := range claim.Status.ReservedFor {
		key := journal.Key[*corev1.Pod](claim.Namespace, user.Name)
		if _, unbound := s.unschedulable[key]; unbound {
			s.unassignAndRequeue(key)
		}
	}
}

// deallocate releases a claim whose devices keep a pod from a node that would otherwise fit, so that the next attempt
// can allocate others. It reports whether there was such a claim.
func (d *podDevices) deallocate() bool {
	if d == nil || d.unavailable == nil {
		return false
	}
	d.state.editClaim(d.unavailable).Status = resourcev1.ResourceClaimStatus{}
	return true
}

// awaitClaim parks a pod until the claim controller names its claims in its status. As in kube-scheduler, that status is
// not written meanwhile, because the controller's update could conflict. obstacle, if set, is reported only in an Event.
func (s *state) awaitClaim(pod *corev1.Pod, obstacle string, now time.Time) []command.Change {
	key := api.KeyOf(pod)
	if u := s.unschedulable[key]; u.message == obstacle && now.Sub(u.reportedAt) < reconcile.Reminder {
		return nil
	}
	s.unschedulable[key] = unschedulablePod{queueOrderOf(pod), pod, obstacle, now}
	if obstacle == "" {
		return nil
	}
	return []command.Change{command.Event(pod, reconcile.Lookup(s.hub), schedulerName, s.instance, corev1.EventTypeWarning, "FailedScheduling", obstacle, now)}
}
