package reasons

import (
	"cmp"
	"context"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	cloudapi "k8s.io/cloud-provider/api"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/messages"
)

// This file explains why a Ready node fails or does not accept pods, for "troupe why".

// allocatedPercent is the share of a node's resource from which requests leave too little for most pods.
const allocatedPercent = 95

// The conditions and taints that the node's actor explains.
var (
	ownConditions = []corev1.NodeConditionType{corev1.NodeReady, corev1.NodeMemoryPressure, corev1.NodeDiskPressure, corev1.NodePIDPressure}
	ownTaints     = []string{
		corev1.TaintNodeNotReady, corev1.TaintNodeUnreachable, corev1.TaintNodeUnschedulable,
		corev1.TaintNodeMemoryPressure, corev1.TaintNodeDiskPressure, corev1.TaintNodePIDPressure, witness.Taint,
	}
)

func nodeKey(name string) api.Key { return api.Key{Resource: "nodes", Name: name} }

// nodeFails is the cheap test for whether a list of problems must examine n.
// Lists omit taints and high allocation, which a healthy node can have permanently.
func (q *inquiry) nodeFails(n *corev1.Node) bool {
	if len(q.brokenPaths()[n.Name]) > 0 || awaitsCloud(n) {
		return true
	}
	podLimit := min(podAddressCapacity(n), cmp.Or(n.Status.Allocatable.Pods().Value(), math.MaxInt64))
	return q.viewer.CanList("pods", "") && int64(len(q.snapshot.Index(api.OnNode(n.Name), "pods"))) >= podLimit
}

func (d *diagnosis) refineNode(ctx context.Context, r *messages.Reason, n *corev1.Node) {
	d.addNodeNotes(r, n)
	if !nodecondition.IsReady(n) {
		return
	}
	d.addBrokenPaths(ctx, r, n.Name)
	addProblem(r, "ConditionFailed", "it reports a failure", failingNodeConditions(n)...)
	refineCloudNode(r, n, d.now)
	limits := taintCauses(n)
	if d.viewer.CanList("pods", "") {
		limits = append(limits, d.exhaustedResources(n)...)
	}
	addProblem(r, "NodeRestricted", "it does not accept every pod", limits...)
}

// failingNodeConditions explains the conditions of add-ons, such as node-problem-detector. By
// convention they are True for a failure, unless their name says the opposite.
func failingNodeConditions(n *corev1.Node) (all []*messages.Reason) {
	for _, c := range n.Status.Conditions {
		if c.Status == corev1.ConditionTrue && !slices.Contains(ownConditions, c.Type) && !isPositive(c.Type) {
			r := why.Stuck("ConditionFailed", "is True (%s): check the host, and the component that sets this condition", cmp.Or(c.Message, c.Reason, "no reason is given"))
			all = append(all, why.Of("condition "+string(c.Type), why.Since(why.Warn(r), c.LastTransitionTime.Time, time.Time{})))
		}
	}
	return all
}

func isPositive(t corev1.NodeConditionType) bool {
	return slices.ContainsFunc([]string{"Ready", "Healthy", "Available"}, func(word string) bool {
		return strings.HasSuffix(string(t), word) && !strings.HasSuffix(string(t), "Not"+word)
	})
}

func taintCauses(n *corev1.Node) (all []*messages.Reason) {
	for _, t := range n.Spec.Taints {
		if t.Effect != corev1.TaintEffectPreferNoSchedule && !slices.Contains(ownTaints, t.Key) && t.Key != cloudapi.TaintExternalCloudProvider {
			all = append(all, why.Of("taint "+t.ToString(), why.Waiting("NodeTainted", `excludes pods that do not tolerate it: add a toleration, or run "troupe taint nodes %s %s:%s-"`, n.Name, t.Key, t.Effect)))
		}
	}
	return all
}

// podAddressCapacity returns how many pods get an address from the pod CIDR of n: all addresses but the first, the
// last and the node's own. It is unlimited for IPv6, and with CNI plugins, which have their own allocators.
func podAddressCapacity(n *corev1.Node) int64 {
	if cidr, err := netip.ParsePrefix(n.Spec.PodCIDR); err == nil && cidr.Addr().Is4() && !clusternet.OfNode(n).CNI {
		return 1<<(32-cidr.Bits()) - 3
	}
	return math.MaxInt64
}

// exhaustedResources returns a cause for each resource of n that is used up, or nearly so.
func (q *inquiry) exhaustedResources(n *corev1.Node) (all []*messages.Reason) {
	var pods []*corev1.Pod
	var addresses int64
	for _, record := range q.snapshot.Index(api.OnNode(n.Name), "pods") {
		if p, ok := reconcile.Object(record).(*corev1.Pod); ok && !api.Ended(p.Status.Phase) {
			pods = append(pods, p)
			if !p.Spec.HostNetwork {
				addresses++
			}
		}
	}
	if limit := podAddressCapacity(n); addresses >= limit {
		r := why.Waiting("PodAddressesExhausted", "has %d addresses for %s: add a node, and set maxPods to at most %d", limit, why.Count(int(addresses), "pod"), limit)
		if addresses > limit { // the scheduler does not count addresses, so the others cannot start
			why.SetState(r, stateStuck, "PodAddressesExhausted")
		}
		all = append(all, why.Of("pod CIDR "+n.Spec.PodCIDR, r))
	}
	if limit := n.Status.Allocatable.Pods().Value(); limit > 0 && int64(len(pods)) >= limit {
		return append(all, why.Of("its pod limit", why.Waiting("PodLimitReached", "of %d is reached: raise maxPods or add a node", limit)))
	}
	used := fit.New[int]() // sums the pods' requests
	for i, p := range pods {
		used.Add(i, fit.Of(p))
	}
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage} {
		limit := fit.Amount(name, n.Status.Allocatable[name])
		taken := used.Taken[name]
		if limit > 0 && taken*100 >= limit*allocatedPercent {
			all = append(all, why.Of("its "+string(name), why.Waiting("NodeAllocated", "is allocated, with requests for %s of %s: lower the pods' requests or add a node", why.Amount(name, taken), why.Amount(name, limit))))
		}
	}
	return all
}
