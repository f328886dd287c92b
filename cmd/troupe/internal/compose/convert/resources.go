package convert

import (
	"cmp"
	"math"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/ptr"
)

func (s *service) setResources() {
	deploy := ptr.Deref(s.config.Deploy, types.DeployConfig{})
	limits := ptr.Deref(deploy.Resources.Limits, types.Resource{})
	reserved := ptr.Deref(deploy.Resources.Reservations, types.Resource{})
	s.container.Resources = corev1.ResourceRequirements{Limits: corev1.ResourceList{}, Requests: corev1.ResourceList{}}

	const defaultCPUPeriod = 100_000 // microseconds
	quota := float32(s.config.CPUQuota) / float32(cmp.Or(s.config.CPUPeriod, defaultCPUPeriod))
	s.setResource(corev1.ResourceCPU,
		cpuQuantity(float32(reserved.NanoCPUs)),
		cpuQuantity(cmp.Or(float32(limits.NanoCPUs), s.config.CPUS, quota)))
	s.setResource(corev1.ResourceMemory,
		byteQuantity(cmp.Or(reserved.MemoryBytes, s.config.MemReservation)),
		byteQuantity(cmp.Or(limits.MemoryBytes, s.config.MemLimit)))
	s.requestGPUs("gpus", s.config.Gpus)
	s.requestGPUs("deploy.resources.reservations.devices", reserved.Devices)
}

// setResource gives each limit a request, even of zero. Kubernetes would otherwise reserve the whole limit.
func (s *service) setResource(name corev1.ResourceName, request, limit resource.Quantity) {
	limited := limit.Sign() > 0
	if limited {
		s.container.Resources.Limits[name] = limit
		if request.Cmp(limit) > 0 {
			request = limit
		}
	}
	if limited || request.Sign() > 0 {
		s.container.Resources.Requests[name] = request
	}
}

func (s *service) requestGPUs(key string, requests []types.DeviceRequest) {
	var count int64
	for _, request := range requests {
		if request.Driver != "" && request.Driver != "nvidia" {
			s.failf(key, "the driver %q is not supported; use nvidia, or list the device files in devices", request.Driver)
		}
		count += max(int64(request.Count), int64(len(request.IDs)), 1) // "all" is -1
	}
	if count > 0 {
		s.container.Resources.Limits["nvidia.com/gpu"] = *resource.NewQuantity(count, resource.DecimalSI)
		s.exclusive = true
		s.warnf(key, "requests %d nvidia.com/gpu; the cluster needs NVIDIA's device plugin, which chooses the devices and their capabilities", count)
	}
}

func cpuQuantity(cpus float32) resource.Quantity {
	return *resource.NewMilliQuantity(int64(math.Round(float64(cpus)*1000)), resource.DecimalSI)
}

func byteQuantity(size types.UnitBytes) resource.Quantity {
	return *resource.NewQuantity(int64(size), resource.BinarySI)
}
