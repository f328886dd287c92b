package pod

import (
	"encoding/json"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
)

// Pending is why a machine does not give a pod what it now asks for. It goes on
// with what it had.
type Pending struct {
	Reason     string // Infeasible or Deferred
	Message    string
	Generation int64 // of the pod that asked
}

// resizable are the resources that may change while a container runs.
var resizable = []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory}

// Grant is what a container has of its machine's CPU and memory.
type Grant struct {
	Requests corev1.ResourceList `json:"requests,omitempty"`
	Limits   corev1.ResourceList `json:"limits,omitempty"`
	Pod      corev1.ResourceList `json:"pod,omitempty"` // the pod's limits, where it has none of its own
}

// GrantOf is what a container is to have.
func GrantOf(p *corev1.Pod, c *corev1.Container) Grant {
	g := Grant{Requests: only(c.Resources.Requests), Limits: only(c.Resources.Limits)}
	if p.Spec.Resources != nil {
		g.Pod = only(p.Spec.Resources.Limits)
		for name := range g.Limits {
			delete(g.Pod, name)
		}
	}
	return g
}

func only(list corev1.ResourceList) corev1.ResourceList {
	out := corev1.ResourceList{}
	for _, name := range resizable {
		if q, ok := list[name]; ok {
			out[name] = q.DeepCopy()
		}
	}
	return out
}

// String is how it is kept with the container.
func (g Grant) String() string {
	b, err := json.Marshal(g)
	if err != nil {
		panic(err) // quantities always encode
	}
	return string(b)
}

// ParseGrant reads what String wrote; false: a container of an older agent has none.
func ParseGrant(text string) (g Grant, ok bool) {
	err := json.Unmarshal([]byte(text), &g)
	return g, err == nil
}

// Equal tells whether both are the same, however they are written.
func (g Grant) Equal(other Grant) bool { return equality.Semantic.DeepEqual(g, other) }

// In is a container's resources, with what it has of those that may change.
func (g Grant) In(r corev1.ResourceRequirements) *corev1.ResourceRequirements {
	r = *r.DeepCopy()
	for _, of := range []struct {
		list *corev1.ResourceList
		has  corev1.ResourceList
	}{{&r.Requests, g.Requests}, {&r.Limits, g.Limits}} {
		for _, name := range resizable {
			q, ok := of.has[name]
			switch {
			case !ok:
				delete(*of.list, name)
			case *of.list == nil:
				*of.list = corev1.ResourceList{name: q}
			default:
				(*of.list)[name] = q
			}
		}
	}
	return &r
}

// Restarts tells whether a container has to start again to come from g to another
// grant, by its resizePolicy.
func (g Grant) Restarts(c *corev1.Container, to Grant) bool {
	return slices.ContainsFunc(c.ResizePolicy, func(p corev1.ContainerResizePolicy) bool {
		return p.RestartPolicy == corev1.RestartContainer && slices.ContainsFunc([][2]corev1.ResourceList{
			{g.Requests, to.Requests}, {limits(g), limits(to)},
		}, func(l [2]corev1.ResourceList) bool {
			was, is := l[0][p.ResourceName], l[1][p.ResourceName]
			return was.Cmp(is) != 0
		})
	})
}

// limits are those that hold, whoever has them.
func limits(g Grant) corev1.ResourceList {
	all := corev1.ResourceList{}
	maps.Copy(all, g.Limits.DeepCopy())
	maps.Copy(all, g.Pod)
	return all
}

// WithResources is a pod with the resources that its containers and itself have in
// another spec: p itself if they are the same.
func WithResources(p *corev1.Pod, from *corev1.PodSpec) *corev1.Pod {
	out := p
	change := func() *corev1.PodSpec {
		if out == p {
			out = &corev1.Pod{TypeMeta: p.TypeMeta, ObjectMeta: p.ObjectMeta, Spec: *p.Spec.DeepCopy(), Status: p.Status}
		}
		return &out.Spec
	}
	if !equality.Semantic.DeepEqual(p.Spec.Resources, from.Resources) {
		change().Resources = from.Resources
	}
	for i := range min(len(p.Spec.Containers), len(from.Containers)) {
		if r := from.Containers[i].Resources; !equality.Semantic.DeepEqual(p.Spec.Containers[i].Resources, r) {
			change().Containers[i].Resources = r
		}
	}
	for i := range min(len(p.Spec.InitContainers), len(from.InitContainers)) {
		if r := from.InitContainers[i].Resources; !equality.Semantic.DeepEqual(p.Spec.InitContainers[i].Resources, r) {
			change().InitContainers[i].Resources = r
		}
	}
	return out
}

// Allocated is a pod with the resources that its machine was last known to have
// given it: p itself if that is what it asks for.
func Allocated(p *corev1.Pod) *corev1.Pod {
	spec := corev1.PodSpec{Resources: p.Spec.Resources, Containers: slices.Clone(p.Spec.Containers), InitContainers: slices.Clone(p.Spec.InitContainers)}
	if r := p.Status.Resources; r != nil && spec.Resources != nil && !equality.Semantic.DeepEqual(p.Status.AllocatedResources, spec.Resources.Requests) {
		spec.Resources = &corev1.ResourceRequirements{Requests: p.Status.AllocatedResources, Limits: r.Limits}
	}
	for _, of := range []struct {
		containers []corev1.Container
		statuses   []corev1.ContainerStatus
	}{{spec.Containers, p.Status.ContainerStatuses}, {spec.InitContainers, p.Status.InitContainerStatuses}} {
		for i := range of.containers {
			c := &of.containers[i]
			at := slices.IndexFunc(of.statuses, func(s corev1.ContainerStatus) bool { return s.Name == c.Name })
			if at < 0 || of.statuses[at].Resources == nil || equality.Semantic.DeepEqual(of.statuses[at].AllocatedResources, c.Resources.Requests) {
				continue // limits take nothing of the machine: whoever has what he requests has them
			}
			c.Resources.Requests, c.Resources.Limits = of.statuses[at].AllocatedResources, of.statuses[at].Resources.Limits
		}
	}
	return WithResources(p, &spec)
}
