package scheduler

import (
	"math"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/component-helpers/resource"
)

// nonZeroRequests holds CPU (millicores) and memory (bytes) for scoring. Containers without requests count
// with default values, because all such pods would otherwise go to the same node.
type nonZeroRequests [2]int64

var nonZeroOptions = resource.PodResourcesOptions{
	UseStatusResources: true, InPlacePodLevelResourcesVerticalScalingEnabled: true,
	NonMissingContainerRequests: corev1.ResourceList{corev1.ResourceCPU: apiresource.MustParse("100m"), corev1.ResourceMemory: apiresource.MustParse("200Mi")},
}

func nonZeroRequestsOf(pod *corev1.Pod) nonZeroRequests {
	requests := resource.PodRequests(pod, nonZeroOptions)
	return nonZeroRequests{requests.Cpu().MilliValue(), requests.Memory().Value()}
}

func (n *nonZeroRequests) add(more nonZeroRequests, times int64) {
	n[0], n[1] = n[0]+times*more[0], n[1]+times*more[1]
}

// leastAllocatedScore scores the CPU and memory that remain free after adding a pod.
func (ni *nodeInfo) leastAllocatedScore(need nonZeroRequests) int {
	var sum, kinds int64
	for i := range need {
		if allocatable := ni.allocatable[i]; allocatable > 0 {
			sum, kinds = sum+max(allocatable-ni.nonZero[i]-need[i], 0)*maxNodeScore/allocatable, kinds+1
		}
	}
	return int(sum / max(kinds, 1))
}

// balancedAllocationScore scores how much a pod evens out the node's CPU and memory utilization. A node that
// has run out of one resource wastes the other. As in kube-scheduler, 75% of the maximum means no change.
func (ni *nodeInfo) balancedAllocationScore(need coreResources) int {
	noRequests := need[0] == 0 && need[1] == 0
	if noRequests || ni.allocatable[0] == 0 || ni.allocatable[1] == 0 {
		return 3 * maxNodeScore / 4
	}
	evenness := func(more coreResources) int {
		taken := func(i int) float64 {
			return min(float64(ni.allocatable[i]-ni.free[i]+more[i])/float64(ni.allocatable[i]), 1)
		}
		return int((1 - math.Abs(taken(0)-taken(1))/2) * maxNodeScore)
	}
	return maxNodeScore/2 + (maxNodeScore/2+evenness(need)-evenness(coreResources{}))/2
}

// freeFraction returns the mean fraction of CPU, memory and pod capacity that remains after adding a pod.
func (ni *nodeInfo) freeFraction(need coreResources) (share float64) {
	for i, all := range ni.allocatable {
		if all > 0 {
			share += float64(ni.free[i]-need[i]) / float64(all)
		}
	}
	return share / float64(len(ni.allocatable))
}
