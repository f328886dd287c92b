package rules

import (
	"cmp"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	cloudapi "k8s.io/cloud-provider/api"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// This file explains why a Ready node fails or does not accept pods.

// allocatedPercent is the share of a node's resource from which requests leave too little for most pods.
const allocatedPercent = 95

// cloudTimeout is how long a new node can wait for its cloud controller manager before that is a problem.
const cloudTimeout = 5 * time.Minute

// The conditions and taints that the node's actor explains.
var (
	ownConditions = []corev1.NodeConditionType{corev1.NodeReady, corev1.NodeMemoryPressure, corev1.NodeDiskPressure, corev1.NodePIDPressure, nodecondition.Stopping}
	ownTaints     = []string{
		corev1.TaintNodeNotReady, corev1.TaintNodeUnreachable, corev1.TaintNodeUnschedulable,
		corev1.TaintNodeMemoryPressure, corev1.TaintNodeDiskPressure, corev1.TaintNodePIDPressure, witness.Taint,
		string(nodecheck.TestContainer), string(nodecheck.PodNetwork),
	}
)

var nodeRestricted = rule.But(catalog.NodeRestricted, "it does not accept every pod")

type nodeCheck = func(view.View, *corev1.Node) []rule.Finding

func ifReady(check nodeCheck) nodeCheck {
	return func(v view.View, n *corev1.Node) []rule.Finding {
		if !nodecondition.IsReady(n) {
			return nil
		}
		return check(v, n)
	}
}

// clockSkew reports what this agent has measured of a node's clock.
func clockSkew(v view.View, n *corev1.Node) []rule.Finding {
	skews := view.Once(v, why.Clock, func() []*messages.Reason {
		r, _ := v.Ask(v.Node, why.Clock, api.Key{}) // an error means no known skew: the node's actors may not have started yet
		return r.GetCauses()
	})
	for _, skew := range skews {
		if why.KeyOf(skew) == api.KeyOf(n) {
			cause := why.Warn(why.Stuck(catalog.ClockSkew, "%s: synchronize the clocks (NTP)", why.TextOf(skew)))
			return rule.Causes(rule.But(catalog.ClockSkew, "its clock is skewed"), why.Of("its host", cause))
		}
	}
	return nil
}

// nodeConditions explains the conditions of add-ons, such as node-problem-detector. By
// convention they are True for a failure, unless their name says the opposite.
func nodeConditions(_ view.View, n *corev1.Node) (found []rule.Finding) {
	for _, c := range n.Status.Conditions {
		switch {
		case c.Status != corev1.ConditionTrue || isPositive(c.Type):
		case slices.Contains(ownConditions, c.Type):
			found = append(found, rule.ExamineIf(true)...)
		default:
			r := why.Stuck(catalog.ConditionFailed, "is True (%s): check the host, and the component that sets this condition", cmp.Or(c.Message, c.Reason, "no reason is given"))
			cause := why.Of("condition "+string(c.Type), since(c.LastTransitionTime.Time, why.Warn(r)))
			found = append(found, rule.Causes(rule.But(catalog.ConditionFailed, "it reports a failure"), cause)...)
		}
	}
	return found
}

func isPositive(t corev1.NodeConditionType) bool {
	return slices.ContainsFunc([]string{"Ready", "Healthy", "Available"}, func(word string) bool {
		return strings.HasSuffix(string(t), word) && !strings.HasSuffix(string(t), "Not"+word)
	})
}

// uninitializedCloudNode explains a node that no cloud controller manager has initialized yet.
func uninitializedCloudNode(v view.View, n *corev1.Node) []rule.Finding {
	if !slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == cloudapi.TaintExternalCloudProvider }) {
		return nil
	}
	next := "install your cloud's controller, or read its log"
	if ip := n.Annotations[cloudapi.AnnotationAlphaProvidedIPAddr]; ip != "" {
		next += "; it must find the instance by the node's name or provider ID, and that instance must have the address " + ip
	}
	cause := why.Waiting(catalog.CloudNodeUninitialized, `stays until a cloud controller manager initializes the node: %s. If the node is not in that cloud, restart its agent without --cloud-provider and run "troupe taint nodes %s %s-"`,
		next, n.Name, cloudapi.TaintExternalCloudProvider)
	if v.Now.Sub(n.CreationTimestamp.Time) > cloudTimeout {
		cause = why.Warn(cause)
	}
	cause = why.Of("taint "+cloudapi.TaintExternalCloudProvider, since(n.CreationTimestamp.Time, cause))
	return rule.Causes(rule.But(catalog.CloudNodeUninitialized, "it is waiting for its cloud controller manager"), cause)
}

func taints(_ view.View, n *corev1.Node) []rule.Finding {
	var all []*messages.Reason
	for _, t := range n.Spec.Taints {
		if t.Effect != corev1.TaintEffectPreferNoSchedule && !slices.Contains(ownTaints, t.Key) && t.Key != cloudapi.TaintExternalCloudProvider {
			all = append(all, why.Of("taint "+t.ToString(), why.Waiting(catalog.NodeTainted, `excludes pods that do not tolerate it: add a toleration, or run "troupe taint nodes %s %s:%s-"`, n.Name, t.Key, t.Effect)))
		}
	}
	return rule.Causes(nodeRestricted, all...)
}

// podAddressCapacity returns how many pods get an address from the pod CIDR of n: all addresses but the first, the
// last and the node's own. It is unlimited for IPv6, and with CNI plugins, which have their own allocators.
func podAddressCapacity(n *corev1.Node) int64 {
	if cidr, err := netip.ParsePrefix(n.Spec.PodCIDR); err == nil && cidr.Addr().Is4() && !clusternet.OfNode(n).CNI {
		return 1<<(32-cidr.Bits()) - 3
	}
	return math.MaxInt64
}

func podsOn(v view.View, node, namespace string) []*corev1.Pod {
	return slices.DeleteFunc(view.Indexed[*corev1.Pod](v, api.OnNode(node), "pods", namespace), func(p *corev1.Pod) bool { return api.Ended(p.Status.Phase) })
}

// podLimits finds that a node has no room or no address for another pod.
func podLimits(v view.View, n *corev1.Node) []rule.Finding {
	room := min(podAddressCapacity(n), cmp.Or(n.Status.Allocatable.Pods().Value(), math.MaxInt64))
	if int64(len(v.Snapshot().Index(api.OnNode(n.Name), "pods"))) < room { // spares decoding them
		return nil
	}
	var all []*messages.Reason
	var addresses int64
	pods := podsOn(v, n.Name, "")
	for _, p := range pods {
		if !p.Spec.HostNetwork {
			addresses++
		}
	}
	if limit := podAddressCapacity(n); addresses >= limit {
		r := why.Waiting(catalog.PodAddressesExhausted, "has %d addresses for %s: add a node, and set maxPods to at most %d", limit, why.Count(int(addresses), "pod"), limit)
		if addresses > limit { // the scheduler does not count addresses, so the others cannot start
			why.SetState(r, rule.Stuck, catalog.PodAddressesExhausted)
		}
		all = append(all, why.Of("pod CIDR "+n.Spec.PodCIDR, r))
	}
	if limit := n.Status.Allocatable.Pods().Value(); limit > 0 && int64(len(pods)) >= limit {
		all = append(all, why.Of("its pod limit", why.Waiting(catalog.PodLimitReached, "of %d is reached: raise maxPods or add a node", limit)))
	}
	return rule.Causes(nodeRestricted, all...)
}

func allocatedResources(v view.View, n *corev1.Node) []rule.Finding {
	if len(podLimits(v, n)) > 0 { // no further pod fits anyway
		return nil
	}
	var all []*messages.Reason
	used := fit.New[int]() // sums the pods' requests
	for i, p := range podsOn(v, n.Name, "") {
		used.Add(i, fit.Of(p))
	}
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage} {
		limit := fit.Amount(name, n.Status.Allocatable[name])
		taken := used.Taken[name]
		if limit > 0 && taken*100 >= limit*allocatedPercent {
			all = append(all, why.Of("its "+string(name), why.Waiting(catalog.NodeAllocated, "is allocated, with requests for %s of %s: lower the pods' requests or add a node", why.Amount(name, taken), why.Amount(name, limit))))
		}
	}
	return rule.Causes(nodeRestricted, all...)
}
