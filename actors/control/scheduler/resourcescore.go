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
	n[coreCPU] += times * more[coreCPU]
	n[coreMemory] += times * more[coreMemory]
}

// leastAllocatedScore scores the CPU and memory that remain free after adding a pod.
func (ni *nodeInfo) leastAllocatedScore(need nonZeroRequests) int {
	var sum, kinds int64
	for i := range need {
		if allocatable := ni.allocatable[i]; allocatable > 0 {
			free := max(allocatable-ni.nonZero[i]-need[i], 0)
			sum += free * maxNodeScore / allocatable
			kinds++
		}
	}
	return int(sum / max(kinds, 1))
}

// balancedAllocationScore scores how much a pod evens out the node's CPU and memory utilization. A node that
// has run out of one resource wastes the other. As in kube-scheduler, 75% of the maximum means no change.
func (ni *nodeInfo) balancedAllocationScore(need coreResources) int {
	noRequests := need[coreCPU] == 0 && need[coreMemory] == 0
	if noRequests || ni.allocatable[coreCPU] == 0 || ni.allocatable[coreMemory] == 0 {
		return 3 * maxNodeScore / 4
	}
	evenness := func(more coreResources) int {
		taken := func(i int) float64 {
			return min(float64(ni.allocatable[i]-ni.free[i]+more[i])/float64(ni.allocatable[i]), 1)
		}
		deviation := math.Abs(taken(coreCPU)-taken(coreMemory)) / 2 // the standard deviation of two values
		return int((1 - deviation) * maxNodeScore)
	}
	// Map the improvement, which is between -50 and 50, to a score between 50 and 100.
	improvement := evenness(need) - evenness(coreResources{})
	return maxNodeScore/2 + (maxNodeScore/2+improvement)/2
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
