package compose

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/labels"
	quotautil "k8s.io/apiserver/pkg/quota/v1"
	resourcehelper "k8s.io/component-helpers/resource"
	schedulinghelper "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"
	"k8s.io/kubectl/pkg/util/qos"

	"github.com/troupe-sh/troupe/api/nodecheck"
)

// capacity is what the cluster offers to the new pods of an update. Its checks take one pod at a time, and pass when in doubt.
type capacity struct {
	nodes       []*corev1.Node    // empty if the user cannot list them
	volumeNodes map[string]string // by PVC
	quotas      []corev1.ResourceQuota
	leaving     []corev1.Pod // the namespace's pods that are terminating, or that the update deletes
	staying     []corev1.Pod
}

// checkQuotas fails if a pod exceeds a quota even after the old pods have left.
func (c *capacity) checkQuotas(pod *corev1.Pod) error {
	for _, quota := range c.quotas {
		if len(quota.Spec.Scopes) > 0 || quota.Spec.ScopeSelector != nil {
			continue
		}
		free := quotautil.Subtract(quota.Spec.Hard, quota.Status.Used)
		for _, old := range c.leaving {
			free = quotautil.Add(free, quotaUsage(&old))
		}
		needed := quotautil.Mask(quotaUsage(pod), quotautil.ResourceNames(quota.Spec.Hard))
		if lack := shortage(needed, free); lack != "" {
			return fmt.Errorf("ResourceQuota %s %s: lower the service's limits or reservations, or raise the quota", quota.Name, lack)
		}
	}
	return nil
}

// checkNodes fails if no node can run a pod.
func (c *capacity) checkNodes(pod *corev1.Pod) error {
	claims := filter(claimsOf(pod.Spec), func(claim string) bool { return c.volumeNodes[claim] != "" })
	candidates := c.nodes
	var obstacles []string
	if len(claims) > 0 {
		home := c.volumeNodes[claims[0]]
		location := fmt.Sprintf("PVC %s is on node %s", claims[0], home)
		for _, other := range claims[1:] {
			if node := c.volumeNodes[other]; node != home {
				return fmt.Errorf(`%s, but PVC %s is on node %s: run "troupe -n %s volume move %[2]s --to %[5]s"`, location, other, node, pod.Namespace, home)
			}
		}
		candidates = filter(c.nodes, func(n *corev1.Node) bool { return n.Name == home })
		obstacles = append(obstacles, location+`: "troupe volume move" takes it to another`)
	}
	if len(candidates) == 0 {
		return nil
	}
	for _, node := range candidates {
		obstacle := c.obstacleOn(node, pod)
		if obstacle == "" {
			return nil
		}
		obstacles = append(obstacles, "node "+node.Name+" "+obstacle)
	}
	return fmt.Errorf("it fits no node:\n  %s", strings.Join(obstacles, "\n  "))
}

// obstacleOn describes what keeps a pod off a node, with the next step, or returns "".
func (c *capacity) obstacleOn(node *corev1.Node, pod *corev1.Pod) string {
	if matches, _ := nodeaffinity.NewRequiredNodeAffinity(nil, pod.Spec.Affinity).Match(node); !matches {
		return "does not have the service's host paths or address: add --copy-binds to use copies of the files"
	}
	if selector := labels.SelectorFromSet(pod.Spec.NodeSelector); !selector.Matches(labels.Set(node.Labels)) {
		return fmt.Sprintf("does not match %s: change the service's platform or runtime", selector)
	}
	repels := func(taint corev1.Taint) bool {
		const comparisonOperators = true
		tolerated := schedulinghelper.TolerationsTolerateTaint(klog.Background(), pod.Spec.Tolerations, &taint, comparisonOperators)
		return !tolerated && taint.Effect != corev1.TaintEffectPreferNoSchedule
	}
	cordon := corev1.Taint{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule}
	if node.Spec.Unschedulable && repels(cordon) {
		return fmt.Sprintf(`is cordoned: run "troupe uncordon %s"`, node.Name)
	}
	for _, taint := range node.Spec.Taints {
		if repels(taint) && !c.isHarmless(taint, node, pod) {
			return fmt.Sprintf(`has the taint %s: see "troupe why node/%s"`, taint.ToString(), node.Name)
		}
	}
	free := node.Status.Allocatable
	for _, other := range c.staying {
		preemptible := schedulinghelper.PodPriority(&other) < schedulinghelper.PodPriority(pod)
		if other.Spec.NodeName == node.Name && !preemptible {
			free = quotautil.Subtract(free, requestsOf(&other))
		}
	}
	if lack := shortage(requestsOf(pod), free); lack != "" {
		return lack + ": lower the service's reservations"
	}
	return ""
}

// isHarmless reports whether a node's taint causes no outage although the pod does not tolerate it.
func (c *capacity) isHarmless(taint corev1.Taint, node *corev1.Node, pod *corev1.Pod) bool {
	switch taint.Key {
	case corev1.TaintNodeUnschedulable: // it briefly outlasts a cordon
		return true
	case corev1.TaintNodeMemoryPressure: // as in the scheduler
		return qos.GetPodQOS(pod) != corev1.PodQOSBestEffort
	case string(nodecheck.PodNetwork): // as in the scheduler
		return pod.Spec.HostNetwork || c.isTiedTo(node, pod)
	case corev1.TaintNodeNotReady, corev1.TaintNodeUnreachable: // the service already waits for that node
		return slices.ContainsFunc(c.leaving, func(old corev1.Pod) bool {
			return old.Spec.NodeName == node.Name && serviceOf(&old) == serviceOf(pod)
		})
	}
	return false
}

// isTiedTo reports whether the pod's volumes or selectors allow no node on the pod network.
func (c *capacity) isTiedTo(node *corev1.Node, pod *corev1.Pod) bool {
	hasVolume := slices.ContainsFunc(claimsOf(pod.Spec), func(claim string) bool { return c.volumeNodes[claim] == node.Name })
	return hasVolume || !slices.ContainsFunc(c.nodes, func(other *corev1.Node) bool {
		matches, _ := nodeaffinity.GetRequiredNodeAffinity(pod).Match(other)
		return matches && !nodecheck.PodNetwork.HasTainted(other)
	})
}

// shortage describes the first resource of which too little is free, or returns "".
func shortage(needed, free corev1.ResourceList) string {
	for _, name := range slices.Sorted(maps.Keys(needed)) {
		want, have := needed[name], free[name]
		if !want.IsZero() && want.Cmp(have) > 0 {
			return fmt.Sprintf("leaves %s of %s, but the pod needs %s", &have, name, &want)
		}
	}
	return ""
}

// requestsOf takes a limit without a request as the request, as the server does when it admits a pod.
func requestsOf(pod *corev1.Pod) corev1.ResourceList {
	requests := resourcehelper.PodLimits(pod, resourcehelper.PodResourcesOptions{})
	maps.Copy(requests, resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{}))
	return requests
}

// quotaUsage returns what a pod uses, under the names that a ResourceQuota has for it.
func quotaUsage(pod *corev1.Pod) corev1.ResourceList {
	usage := corev1.ResourceList{corev1.ResourcePods: resource.MustParse("1")}
	for name, quantity := range requestsOf(pod) {
		usage[name] = quantity
		usage["requests."+name] = quantity
	}
	for name, quantity := range resourcehelper.PodLimits(pod, resourcehelper.PodResourcesOptions{}) {
		usage["limits."+name] = quantity
	}
	return usage
}
