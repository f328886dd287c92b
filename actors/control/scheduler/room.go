package scheduler

import (
	"math"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/component-helpers/resource"
)

// nominal is CPU and memory, where a container that requests none is taken to need some: else
// all such pods would go to one machine.
type nominal [2]int64

var assumed = resource.PodResourcesOptions{
	UseStatusResources: true, InPlacePodLevelResourcesVerticalScalingEnabled: true,
	NonMissingContainerRequests: corev1.ResourceList{corev1.ResourceCPU: apiresource.MustParse("100m"), corev1.ResourceMemory: apiresource.MustParse("200Mi")},
}

func nominalOf(pod *corev1.Pod) nominal {
	requests := resource.PodRequests(pod, assumed)
	return nominal{requests.Cpu().MilliValue(), requests.Memory().Value()}
}

func (n *nominal) add(more nominal, times int64) {
	n[0], n[1] = n[0]+times*more[0], n[1]+times*more[1]
}

// vacancy are points for the CPU and memory that stay free with a pod there.
func (m *machine) vacancy(need nominal) int {
	var sum, kinds int64
	for i := range need {
		if all := m.all[i]; all > 0 {
			sum, kinds = sum+max(all-m.nominal[i]-need[i], 0)*full/all, kinds+1
		}
	}
	return int(sum / max(kinds, 1))
}

// balance are points for how much a pod evens out what is taken of CPU and of memory:
// a machine that has run out of one wastes the other.
func (m *machine) balance(need basics) int {
	if need[0] == 0 && need[1] == 0 || m.all[0] == 0 || m.all[1] == 0 {
		return 3 * full / 4
	}
	evenness := func(more basics) int {
		taken := func(i int) float64 { return min(float64(m.all[i]-m.free[i]+more[i])/float64(m.all[i]), 1) }
		return int((1 - math.Abs(taken(0)-taken(1))/2) * full)
	}
	return full/2 + (full/2+evenness(need)-evenness(basics{}))/2
}

// room is the share of CPU, memory and pods that stays free with a pod there.
func (m *machine) room(need basics) (share float64) {
	for i, all := range m.all {
		if all > 0 {
			share += float64(m.free[i]-need[i]) / float64(all)
		}
	}
	return share / float64(len(m.all))
}
