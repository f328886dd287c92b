package pod

import corev1 "k8s.io/api/core/v1"

// Role is the type of a container in its pod.
type Role uint8

// The roles.
const (
	Main      Role = iota // an app container, in spec.containers
	Init                  // runs to completion before the next container starts
	Sidecar               // an init container that runs as long as the pod does
	Ephemeral             // added to a running pod for debugging; runs once, and nothing waits for it
)

// Part is one container of a pod.
type Part struct {
	*corev1.Container
	Role   Role
	Target string // an ephemeral container's targetContainerName, or ""
}

// Parts returns a pod's containers in start order. Ephemeral containers are listed last, but wait for no other.
func Parts(p *corev1.Pod) []Part {
	all := make([]Part, 0, len(p.Spec.InitContainers)+len(p.Spec.Containers)+len(p.Spec.EphemeralContainers))
	for i := range p.Spec.InitContainers {
		c := &p.Spec.InitContainers[i]
		role := Init
		if c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways {
			role = Sidecar
		}
		all = append(all, Part{Container: c, Role: role})
	}
	for i := range p.Spec.Containers {
		all = append(all, Part{Container: &p.Spec.Containers[i], Role: Main})
	}
	for i := range p.Spec.EphemeralContainers {
		e := &p.Spec.EphemeralContainers[i]
		all = append(all, Part{(*corev1.Container)(&e.EphemeralContainerCommon), Ephemeral, e.TargetContainerName})
	}
	return all
}

// PartOf finds a pod's container by its name; its Container is nil if there is none.
func PartOf(p *corev1.Pod, name string) Part {
	for _, c := range Parts(p) {
		if c.Name == name {
			return c
		}
	}
	return Part{}
}
