// Package fit checks whether a node meets a pod's requirements. The scheduler and the node's
// admission use the same checks, so that a node does not reject the pods that the scheduler
// assigns to it.
package fit

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/component-helpers/resource"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper"
)

// Kubernetes' messages for a pod that does not fit.
const (
	Affinity = "node(s) didn't match Pod's node affinity/selector"
	Ports    = "node(s) didn't have free ports for the requested pod ports"
	Taints   = "node(s) had taints that the pod didn't tolerate"
)

// Demand is the resources and host ports that a pod needs on a node.
type Demand struct {
	Requests map[corev1.ResourceName]int64
	names    []corev1.ResourceName // the keys of Requests, in the order in which shortages are reported
	ports    []corev1.ContainerPort
}

// Of returns a pod's demand. During a resize, that is the larger of the requests in its spec and its status.
func Of(pod *corev1.Pod) Demand {
	d := Demand{Requests: map[corev1.ResourceName]int64{corev1.ResourcePods: 1}}
	for name, q := range resource.PodRequests(pod, resource.PodResourcesOptions{UseStatusResources: true, InPlacePodLevelResourcesVerticalScalingEnabled: true}) {
		d.Requests[name] = Amount(name, q)
	}
	d.names = slices.SortedFunc(maps.Keys(d.Requests), func(a, b corev1.ResourceName) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a, b))
	})
	for i := range pod.Spec.Containers {
		d.takePorts(&pod.Spec.Containers[i])
	}
	for i := range pod.Spec.InitContainers {
		if c := &pod.Spec.InitContainers[i]; podutil.IsRestartableInitContainer(c) {
			d.takePorts(c)
		}
	}
	return d
}

func (d *Demand) takePorts(c *corev1.Container) {
	for _, p := range c.Ports {
		if p.HostPort > 0 {
			d.ports = append(d.ports, p)
		}
	}
}

// Equal reports whether both demands have the same requests and host ports.
func (d Demand) Equal(other Demand) bool {
	return maps.Equal(d.Requests, other.Requests) && slices.Equal(d.ports, other.ports)
}

// checkedFirst are the resources that Kubernetes checks before all others.
var checkedFirst = []corev1.ResourceName{corev1.ResourcePods, corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage}

func rank(name corev1.ResourceName) int {
	if i := slices.Index(checkedFirst, name); i >= 0 {
		return i
	}
	return len(checkedFirst)
}

// Used tracks the demands of the pods on a node. K identifies a pod. Create one with [New].
type Used[K comparable] struct {
	Taken map[corev1.ResourceName]int64
	pods  map[K]Demand
}

// New returns an empty Used.
func New[K comparable]() Used[K] {
	return Used[K]{Taken: map[corev1.ResourceName]int64{}, pods: map[K]Demand{}}
}

// Add counts a pod.
func (u Used[K]) Add(key K, d Demand) {
	u.pods[key] = d
	for name, n := range d.Requests {
		u.Taken[name] += n
	}
}

// Change replaces a pod's demand, and reports whether that frees some of any resource.
func (u Used[K]) Change(key K, d Demand) (freed bool) {
	for name, n := range u.pods[key].Requests {
		freed = freed || d.Requests[name] < n
	}
	u.Remove(key)
	u.Add(key, d)
	return freed
}

// Remove releases a pod's demand.
func (u Used[K]) Remove(key K) {
	for name, n := range u.pods[key].Requests {
		u.Taken[name] -= n
	}
	delete(u.pods, key)
}

// Lack describes an insufficient resource.
type Lack struct {
	Name                      corev1.ResourceName
	Requested, Used, Capacity int64
}

// Lacks returns the resources that are insufficient for an additional pod with demand d.
func (u Used[K]) Lacks(d Demand, allocatable corev1.ResourceList) (lacks []Lack) {
	for _, name := range d.names {
		n := d.Requests[name]
		if capacity := Amount(name, allocatable[name]); n > 0 && u.Taken[name]+n > capacity {
			lacks = append(lacks, Lack{name, n, u.Taken[name], capacity})
		}
	}
	return lacks
}

// Occupied reports whether one of d's host ports is already in use.
func (u Used[K]) Occupied(d Demand) bool {
	return slices.ContainsFunc(d.ports, u.occupied)
}

func (u Used[K]) occupied(p corev1.ContainerPort) bool {
	anywhere := func(ip string) bool { return ip == "" || ip == "0.0.0.0" }
	for _, d := range u.pods {
		for _, o := range d.ports {
			samePort := o.HostPort == p.HostPort && o.Protocol == p.Protocol
			if samePort && (o.HostIP == p.HostIP || anywhere(o.HostIP) || anywhere(p.HostIP)) {
				return true
			}
		}
	}
	return false
}

// Amount returns q in millicores for CPU, and in whole units for other resources.
func Amount(name corev1.ResourceName, q apiresource.Quantity) int64 {
	if name == corev1.ResourceCPU {
		return q.MilliValue()
	}
	return q.Value()
}

// Extended reports whether name is an extended resource, which the agent does not measure itself.
func Extended(name corev1.ResourceName) bool { return helper.IsExtendedResourceName(name) }
