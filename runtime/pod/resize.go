package pod

import (
	"encoding/json"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
)

// Pending is why a node has not granted a pod's resize. The pod keeps its previous resources.
type Pending struct {
	Reason     string // Infeasible or Deferred
	Message    string
	Generation int64 // the pod's generation that requested the resize
}

// resizable are the resources that may change while a container runs.
var resizable = []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory}

// Grant is the CPU and memory that are allocated to a container.
type Grant struct {
	Requests corev1.ResourceList `json:"requests,omitempty"`
	Limits   corev1.ResourceList `json:"limits,omitempty"`
	Pod      corev1.ResourceList `json:"pod,omitempty"` // the pod-level limits, where the container has none
}

// GrantOf returns the Grant that p's spec requests for c.
func GrantOf(p *corev1.Pod, c *corev1.Container) Grant {
	g := Grant{Requests: resizableOnly(c.Resources.Requests), Limits: resizableOnly(c.Resources.Limits)}
	if p.Spec.Resources != nil {
		g.Pod = resizableOnly(p.Spec.Resources.Limits)
		for name := range g.Limits {
			delete(g.Pod, name)
		}
	}
	return g
}

func resizableOnly(list corev1.ResourceList) corev1.ResourceList {
	out := corev1.ResourceList{}
	for _, name := range resizable {
		if q, ok := list[name]; ok {
			out[name] = q.DeepCopy()
		}
	}
	return out
}

// String encodes g as JSON, to be stored with the container.
func (g Grant) String() string {
	b, err := json.Marshal(g)
	if err != nil {
		panic(err) // quantities always encode
	}
	return string(b)
}

// ParseGrant is the inverse of [Grant.String]. ok is false for an older agent's container, which has no Grant.
func ParseGrant(text string) (g Grant, ok bool) {
	err := json.Unmarshal([]byte(text), &g)
	return g, err == nil
}

// Equal reports whether the quantities are equal, whatever their notation.
func (g Grant) Equal(other Grant) bool { return equality.Semantic.DeepEqual(g, other) }

// In returns a copy of r with its CPU and memory replaced by those of g.
func (g Grant) In(r corev1.ResourceRequirements) *corev1.ResourceRequirements {
	r = *r.DeepCopy()
	r.Requests = replaceResizable(r.Requests, g.Requests)
	r.Limits = replaceResizable(r.Limits, g.Limits)
	return &r
}

// replaceResizable sets the CPU and memory in list to those in granted. It modifies list, which may be nil.
func replaceResizable(list, granted corev1.ResourceList) corev1.ResourceList {
	for _, name := range resizable {
		q, ok := granted[name]
		switch {
		case !ok:
			delete(list, name)
		case list == nil:
			list = corev1.ResourceList{name: q}
		default:
			list[name] = q
		}
	}
	return list
}

// Restarts reports whether c's resizePolicy requires a restart to change from g to another Grant.
func (g Grant) Restarts(c *corev1.Container, to Grant) bool {
	return slices.ContainsFunc(c.ResizePolicy, func(p corev1.ContainerResizePolicy) bool {
		if p.RestartPolicy != corev1.RestartContainer {
			return false
		}
		changes := func(before, after corev1.ResourceList) bool {
			return !before[p.ResourceName].Equal(after[p.ResourceName])
		}
		return changes(g.Requests, to.Requests) || changes(effectiveLimits(g), effectiveLimits(to))
	})
}

// effectiveLimits merges the container's limits with the pod-level ones.
func effectiveLimits(g Grant) corev1.ResourceList {
	all := corev1.ResourceList{}
	maps.Copy(all, g.Limits.DeepCopy())
	maps.Copy(all, g.Pod)
	return all
}

// WithResources returns p with the pod-level and container resources of from. It copies p only if they differ.
func WithResources(p *corev1.Pod, from *corev1.PodSpec) *corev1.Pod {
	out := p
	writableSpec := func() *corev1.PodSpec { // copies p on the first call
		if out == p {
			out = &corev1.Pod{TypeMeta: p.TypeMeta, ObjectMeta: p.ObjectMeta, Spec: *p.Spec.DeepCopy(), Status: p.Status}
		}
		return &out.Spec
	}
	if !equality.Semantic.DeepEqual(p.Spec.Resources, from.Resources) {
		writableSpec().Resources = from.Resources
	}
	for i := range min(len(p.Spec.Containers), len(from.Containers)) {
		if r := from.Containers[i].Resources; !equality.Semantic.DeepEqual(p.Spec.Containers[i].Resources, r) {
			writableSpec().Containers[i].Resources = r
		}
	}
	for i := range min(len(p.Spec.InitContainers), len(from.InitContainers)) {
		if r := from.InitContainers[i].Resources; !equality.Semantic.DeepEqual(p.Spec.InitContainers[i].Resources, r) {
			writableSpec().InitContainers[i].Resources = r
		}
	}
	return out
}

// Allocated returns p with the resources that its status reports as allocated, or p itself if they match its spec.
func Allocated(p *corev1.Pod) *corev1.Pod {
	spec := corev1.PodSpec{Resources: p.Spec.Resources, Containers: slices.Clone(p.Spec.Containers), InitContainers: slices.Clone(p.Spec.InitContainers)}
	if r := p.Status.Resources; r != nil && spec.Resources != nil && !equality.Semantic.DeepEqual(p.Status.AllocatedResources, spec.Resources.Requests) {
		spec.Resources = &corev1.ResourceRequirements{Requests: p.Status.AllocatedResources, Limits: r.Limits}
	}
	setAllocated(spec.Containers, p.Status.ContainerStatuses)
	setAllocated(spec.InitContainers, p.Status.InitContainerStatuses)
	return WithResources(p, &spec)
}

// setAllocated replaces the resources of containers with those that statuses report as allocated.
func setAllocated(containers []corev1.Container, statuses []corev1.ContainerStatus) {
	for i := range containers {
		c := &containers[i]
		at := slices.IndexFunc(statuses, func(s corev1.ContainerStatus) bool { return s.Name == c.Name })
		if at < 0 || statuses[at].Resources == nil {
			continue
		}
		status := &statuses[at]
		if equality.Semantic.DeepEqual(status.AllocatedResources, c.Resources.Requests) {
			continue // limits need no capacity, so they count as granted if the requests are
		}
		c.Resources.Requests = status.AllocatedResources
		c.Resources.Limits = status.Resources.Limits
	}
}
