package scheduler

import (
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/dynamic-resource-allocation/resourceclaim"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/deviceallocation"
)

// podGroups tells Kubernetes' helpers whether a PodGroup can own or reserve a claim.
const podGroups = false

// podDevices holds the constraints that a pod's ResourceClaims put on its node, following kube-scheduler's
// DynamicResources plugin. It is nil for a pod without ResourceClaims.
type podDevices struct {
	state       *state
	blocked     string  // if set, why the pod cannot be scheduled to any node yet
	missing     api.Key // the object whose absence blocks the pod, if any
	timedOut    bool    // the allocator's timeout blocks the pod
	awaited     string  // a template whose claim does not exist yet; unallocated then has what the claim will request
	allocated   []*resourcev1.ResourceClaim
	unallocated []*resourcev1.ResourceClaim

	allocator   *deviceallocation.Allocator // created by the first search
	nodes       map[string]nodeDevices      // the nodes that filter has checked
	unavailable *resourcev1.ResourceClaim   // an allocated claim that ruled out a node, and that no other pod uses

	ifUnused, ifUntainted *deviceallocation.Allocator // only for explanations; see refine
}

// nodeDevices is the result of filtering one node. It does not depend on the node's pods, so preemption cannot change it.
type nodeDevices struct {
	allocations []resourcev1.AllocationResult // one for each unallocated claim
	failures    []filterFailure
}

func (s *state) podDevicesOf(pod *corev1.Pod) *podDevices {
	if len(pod.Spec.ResourceClaims) == 0 {
		return nil
	}
	d := &podDevices{state: s, nodes: map[string]nodeDevices{}}
	if s.pauses.all[api.KeyOf(pod)].timedOut {
		d.block(deviceallocation.ErrTimeout)
		return d
	}
	for i := range pod.Spec.ResourceClaims {
		if d.blocked = d.add(pod, &pod.Spec.ResourceClaims[i]); d.blocked != "" {
			return d
		}
	}
	return d
}

// add records one of the pod's claims. It returns why that claim blocks scheduling, or "".
func (d *podDevices) add(pod *corev1.Pod, ref *corev1.PodResourceClaim) string {
	name, mustCheckOwner, err := resourceclaim.Name(pod, ref)
	switch {
	case errors.Is(err, resourceclaim.ErrClaimNotFound):
		return d.addTemplate(pod, *ref.ResourceClaimTemplateName)
	case err != nil:
		return err.Error()
	case name == nil: // the pod's status says that no claim is needed
		return ""
	}
	key := journal.Key[*resourcev1.ResourceClaim](pod.Namespace, *name)
	claim := d.state.claim(key)
	isClaim := func(other *resourcev1.ResourceClaim) bool { return other == claim }
	switch {
	case claim == nil:
		d.missing = key
		return fmt.Sprintf("resourceclaim %q not found", *name)
	case claim.DeletionTimestamp != nil:
		return fmt.Sprintf("resourceclaim %q is being deleted", *name)
	case mustCheckOwner && resourceclaim.IsForPod(pod, claim, podGroups) != nil:
		return fmt.Sprintf("resourceclaim %q was not created for this pod", *name)
	case slices.ContainsFunc(d.allocated, isClaim), slices.ContainsFunc(d.unallocated, isClaim): // the pod lists it twice
		return ""
	case claim.Status.Allocation == nil && d.state.claimUpdates[key].stored != nil:
		return fmt.Sprintf("resourceclaim %q is being deallocated", *name)
	case claim.Status.Allocation == nil:
		return d.addUnallocated(claim)
	case !isReservedFor(claim, pod) && len(claim.Status.ReservedFor) >= resourcev1.ResourceClaimReservedForMaxSize:
		return fmt.Sprintf("resourceclaim %q is in use by %d pods, which is the limit", *name, len(claim.Status.ReservedFor))
	}
	d.allocated = append(d.allocated, claim)
	return ""
}

// addTemplate records the claim that will be created from a template, so that the filters also work for the
// replacement of a pod.
func (d *podDevices) addTemplate(pod *corev1.Pod, name string) string {
	d.awaited = name
	template := journal.MustGet[*resourcev1.ResourceClaimTemplate](d.state.hub, pod.Namespace, name)
	if template == nil {
		d.missing = journal.Key[*resourcev1.ResourceClaimTemplate](pod.Namespace, name)
		return fmt.Sprintf("resourceclaimtemplate %q not found", name)
	}
	return d.addUnallocated(&resourcev1.ResourceClaim{ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: name}, Spec: template.Spec.Spec})
}

func (d *podDevices) addUnallocated(claim *resourcev1.ResourceClaim) string {
	for _, request := range claim.Spec.Devices.Requests {
		// The API checked the label when the claim was created, but an administrator may have removed it since.
		wantsAdminAccess := request.Exactly != nil && ptr.Deref(request.Exactly.AdminAccess, false)
		if wantsAdminAccess && d.state.namespaces[claim.Namespace][resourcev1.DRAAdminNamespaceLabelKey] != "true" {
			return fmt.Sprintf("request %s: admin access requires the label %s=true on the namespace", request.Name, resourcev1.DRAAdminNamespaceLabelKey)
		}
		for _, class := range classesOf(request) {
			if journal.MustGet[*resourcev1.DeviceClass](d.state.hub, "", class) == nil {
				d.missing = journal.Key[*resourcev1.DeviceClass]("", class)
				return fmt.Sprintf("request %s: device class %s does not exist", request.Name, class)
			}
		}
	}
	d.unallocated = append(d.unallocated, claim)
	return ""
}

func classesOf(request resourcev1.DeviceRequest) (names []string) {
	if request.Exactly != nil {
		names = append(names, request.Exactly.DeviceClassName)
	}
	for _, alternative := range request.FirstAvailable {
		names = append(names, alternative.DeviceClassName)
	}
	return names
}

// assumeReleased treats as unallocated the claims whose devices only node can access, and that only pods there use. They are
// released when those pods are evicted.
func (d *podDevices) assumeReleased(node string) {
	if d == nil || d.blocked != "" {
		return
	}
	var kept []*resourcev1.ResourceClaim
	for _, claim := range d.allocated {
		usedElsewhere := slices.ContainsFunc(claim.Status.ReservedFor, func(user resourcev1.ResourceClaimConsumerReference) bool {
			at, assigned := d.state.assigned[journal.Key[*corev1.Pod](claim.Namespace, user.Name)]
			return assigned && at.node != node
		})
		availableElsewhere := slices.ContainsFunc(d.state.sortedNodes, func(other *nodeInfo) bool {
			return other.node != nil && other.name != node && isAvailableOn(claim, other.node)
		})
		if usedElsewhere || availableElsewhere {
			kept = append(kept, claim)
		} else {
			d.unallocated = append(d.unallocated, claim)
		}
	}
	d.allocated = kept
}

// block records an error of the allocator that concerns all nodes, such as a selector that cannot be evaluated.
func (d *podDevices) block(err error) {
	d.blocked = err.Error()
	d.timedOut = errors.Is(err, deviceallocation.ErrTimeout)
}

// blocker returns why a claim makes the pod unschedulable on every node, or "". Filtering a node can reveal that.
func (d *podDevices) blocker() string {
	if d == nil {
		return ""
	}
	return d.blocked
}

// filter checks that node can access the allocated claims, and has devices for the others.
func (d *podDevices) filter(node *corev1.Node, pod *corev1.Pod) []filterFailure {
	if d == nil {
		return nil
	}
	result, checked := d.nodes[node.Name]
	if !checked {
		result = d.check(node, pod)
		d.nodes[node.Name] = result
	}
	return result.failures
}

func (d *podDevices) check(node *corev1.Node, pod *corev1.Pod) nodeDevices {
	for _, claim := range d.allocated {
		if isAvailableOn(claim, node) {
			continue
		}
		if !isReservedForOthers(claim, pod) {
			d.unavailable = claim
		}
		return nodeDevices{failures: []filterFailure{{kind: claimNodeConflict}}}
	}
	unavailable := nodeDevices{failures: []filterFailure{{kind: noDevices}}}
	if d.blocked != "" {
		return unavailable
	}
	if len(d.unallocated) == 0 {
		return nodeDevices{}
	}
	if d.allocator == nil {
		d.allocator = deviceallocation.New(d.state.inventory())
	}
	allocations, err := d.allocator.Allocate(node, d.unallocated)
	if err != nil && !deviceallocation.IsNodeError(err) {
		d.block(err)
	}
	if len(allocations) != len(d.unallocated) {
		return unavailable
	}
	return nodeDevices{allocations: allocations}
}

func isAvailableOn(claim *resourcev1.ResourceClaim, node *corev1.Node) bool {
	selector := claim.Status.Allocation.NodeSelector
	if selector == nil {
		return true
	}
	matches, err := nodeaffinity.NewLazyErrorNodeSelector(selector).Match(node)
	return err == nil && matches
}

func isReservedFor(claim *resourcev1.ResourceClaim, pod *corev1.Pod) bool {
	return resourceclaim.IsReservedForPod(pod, claim, podGroups)
}

func isReservedForOthers(claim *resourcev1.ResourceClaim, pod *corev1.Pod) bool {
	return slices.ContainsFunc(claim.Status.ReservedFor, func(r resourcev1.ResourceClaimConsumerReference) bool { return r.UID != pod.UID })
}

// score is higher the earlier the alternatives that a node can satisfy come in the claims' prioritized lists.
func (d *podDevices) score(ni *nodeInfo) (score int) {
	for i, allocation := range d.nodes[ni.name].allocations {
		for _, request := range d.unallocated[i].Spec.Devices.Requests {
			rank := slices.IndexFunc(request.FirstAvailable, func(alternative resourcev1.DeviceSubRequest) bool {
				name := resourceclaim.CreateSubRequestRef(request.Name, alternative.Name)
				return slices.ContainsFunc(allocation.Devices.Results, func(r resourcev1.DeviceRequestAllocationResult) bool { return r.Request == name })
			})
			if rank >= 0 {
				score += resourcev1.FirstAvailableDeviceRequestMaxSize - rank
			}
		}
	}
	return score
}
