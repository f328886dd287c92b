package pod

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/resource"
	v1qos "k8s.io/kubernetes/pkg/apis/core/v1/helper/qos"
	"k8s.io/kubernetes/pkg/kubelet/qos"

	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/runtime/container"
)

const (
	sharesPerCPU = 1024
	sharesMin    = 2
	sharesMax    = 262144
	quotaPeriod  = 100_000 // microseconds
	quotaMin     = 1_000
)

func qosOf(p *corev1.Pod) corev1.PodQOSClass { return v1qos.GetPodQOS(p) }

// cpuShares converts a CPU request to cgroup shares. No request gives the minimum.
func cpuShares(milli int64) uint64 {
	return uint64(min(max(milli*sharesPerCPU/1000, sharesMin), sharesMax))
}

// cpuQuota converts a CPU limit to microseconds per period.
func cpuQuota(milli int64) int64 {
	if milli == 0 {
		return 0
	}
	return max(milli*quotaPeriod/1000, quotaMin)
}

// Limits returns the settings of a pod's cgroup. CPU or memory is limited only if the pod or every container sets
// that limit.
func Limits(p *corev1.Pod, m Machine) container.Resources {
	cpuLimited, memoryLimited := true, true
	requests := resource.PodRequests(p, resource.PodResourcesOptions{})
	limits := resource.PodLimits(p, resource.PodResourcesOptions{})
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		cpuLimited = cpuLimited && !c.Resources.Limits.Cpu().IsZero()
		memoryLimited = memoryLimited && !c.Resources.Limits.Memory().IsZero()
	}
	if resource.IsPodLevelResourcesSet(p) {
		cpuLimited = cpuLimited || !p.Spec.Resources.Limits.Cpu().IsZero()
		memoryLimited = memoryLimited || !p.Spec.Resources.Limits.Memory().IsZero()
	}
	r := container.Resources{PIDs: m.PIDs, HugePages: hugePages(requests)}
	class := qosOf(p)
	if class == corev1.PodQOSBestEffort {
		r.CPUShares = sharesMin
		return r
	}
	r.CPUShares = cpuShares(requests.Cpu().MilliValue())
	if cpuLimited || class == corev1.PodQOSGuaranteed {
		r.CPUQuota, r.CPUPeriod = cpuQuota(limits.Cpu().MilliValue()), quotaPeriod
	}
	if memoryLimited || class == corev1.PodQOSGuaranteed {
		r.Memory = limits.Memory().Value()
	}
	return r
}

// ContainerResources returns the settings of a container's cgroup and process.
func ContainerResources(p *corev1.Pod, c *corev1.Container, m Machine) container.Resources {
	cpu, memory := c.Resources.Limits.Cpu(), c.Resources.Limits.Memory()
	if resource.IsPodLevelResourcesSet(p) {
		if cpu.IsZero() {
			cpu = p.Spec.Resources.Limits.Cpu()
		}
		if memory.IsZero() {
			memory = p.Spec.Resources.Limits.Memory()
		}
	}
	request := c.Resources.Requests.Cpu().MilliValue()
	if _, ok := c.Resources.Requests[corev1.ResourceCPU]; !ok {
		request = cpu.MilliValue()
	}
	r := container.Resources{
		CPUShares: cpuShares(request),
		CPUQuota:  cpuQuota(cpu.MilliValue()),
		CPUPeriod: quotaPeriod,
		Memory:    memory.Value(),
		HugePages: hugePages(c.Resources.Limits),
	}
	if r.CPUQuota == 0 {
		r.CPUPeriod = 0
	}
	if m.Memory > 0 {
		r.OOMScoreAdj = qos.GetContainerOOMScoreAdjust(p, c, m.Memory)
	}
	return r
}

// hugePages returns the huge page amounts by page size, in the kernel's spelling: 2MB, 1GB.
func hugePages(list corev1.ResourceList) map[string]int64 {
	var pages map[string]int64
	for name, q := range list {
		size, ok := strings.CutPrefix(string(name), corev1.ResourceHugePagesPrefix)
		if !ok {
			continue
		}
		if pages == nil {
			pages = map[string]int64{}
		}
		kernelSize := strings.ReplaceAll(size, "i", "B") // 2Mi becomes 2MB
		pages[kernelSize] += q.Value()
	}
	return pages
}

// extendedResources returns the extended resources in list, which device plugins may provide.
func extendedResources(list corev1.ResourceList) map[string]int64 {
	var all map[string]int64
	for name, q := range list {
		if !fit.Extended(name) || q.IsZero() {
			continue
		}
		if all == nil {
			all = map[string]int64{}
		}
		all[string(name)] = q.Value()
	}
	return all
}
