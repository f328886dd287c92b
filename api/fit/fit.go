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

// Why a pod does not fit, in Kubernetes' words.
const (
	Affinity = "node(s) didn't match Pod's node affinity/selector"
	Ports    = "node(s) didn't have free ports for the requested pod ports"
	Taints   = "node(s) had taints that the pod didn't tolerate"
)

// Demand is what a pod needs of a machine.
type Demand struct {
	Requests map[corev1.ResourceName]int64
	names    []corev1.ResourceName // of these: what lacks is told in this order
	ports    []corev1.ContainerPort
}

// Of is a pod's demand: the larger of what it asks for and what its machine says
// that it has, while it is being resized.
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

// Equal tells whether one can stand for the other.
func (d Demand) Equal(other Demand) bool {
	return maps.Equal(d.Requests, other.Requests) && slices.Equal(d.ports, other.ports)
}

// first are the resources that Kubernetes looks at before all others.
var first = []corev1.ResourceName{corev1.ResourcePods, corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage}

func rank(name corev1.ResourceName) int {
	if i := slices.Index(first, name); i >= 0 {
		return i
	}
	return len(first)
}

// Used is what pods take of a machine; K tells them apart. Make one with [New].
type Used[K comparable] struct {
	Taken map[corev1.ResourceName]int64
	pods  map[K]Demand
}

// New returns what nobody has taken anything of.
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

// Change counts a pod by another demand, and tells whether that leaves more of
// anything.
func (u Used[K]) Change(key K, d Demand) (more bool) {
	for name, n := range u.pods[key].Requests {
		more = more || d.Requests[name] < n
	}
	u.Remove(key)
	u.Add(key, d)
	return more
}

// Remove counts it no more.
func (u Used[K]) Remove(key K) {
	for name, n := range u.pods[key].Requests {
		u.Taken[name] -= n
	}
	delete(u.pods, key)
}

// Lack is a resource of which too little is left.
type Lack struct {
	Name                      corev1.ResourceName
	Requested, Used, Capacity int64
}

// Lacks are those for a further pod.
func (u Used[K]) Lacks(d Demand, allocatable corev1.ResourceList) (lacks []Lack) {
	for _, name := range d.names {
		n := d.Requests[name]
		if all := Amount(name, allocatable[name]); n > 0 && u.Taken[name]+n > all {
			lacks = append(lacks, Lack{name, n, u.Taken[name], all})
		}
	}
	return lacks
}

// Occupied tells whether a port of the machine that d asks for is another's.
func (u Used[K]) Occupied(d Demand) bool {
	return slices.ContainsFunc(d.ports, u.occupied)
}

func (u Used[K]) occupied(p corev1.ContainerPort) bool {
	anywhere := func(ip string) bool { return ip == "" || ip == "0.0.0.0" }
	for _, d := range u.pods {
		for _, o := range d.ports {
			if o.HostPort == p.HostPort && o.Protocol == p.Protocol && (o.HostIP == p.HostIP || anywhere(o.HostIP) || anywhere(p.HostIP)) {
				return true
			}
		}
	}
	return false
}

// Amount is cpu in thousandths, everything else in units.
func Amount(name corev1.ResourceName, q apiresource.Quantity) int64 {
	if name == corev1.ResourceCPU {
		return q.MilliValue()
	}
	return q.Value()
}

// Extended tells whether a resource is one that others bring to a machine, and no part
// of it that the agent could count.
func Extended(name corev1.ResourceName) bool { return helper.IsExtendedResourceName(name) }
