package graph

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

// IsWorker reports whether no Service or host port publishes a port of p. Compose gives every pod a Service that
// forwards all ports, which therefore does not count.
func IsWorker(v view.View, p *corev1.Pod) bool {
	publishes := func(svc *corev1.Service) bool { return len(svc.Spec.Ports) > 0 && !dockercompat.ForwardsAllPorts(svc) }
	hasHostPort := func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(port corev1.ContainerPort) bool { return port.HostPort != 0 })
	}
	return !slices.ContainsFunc(Services(v, p), publishes) && !slices.ContainsFunc(p.Spec.Containers, hasHostPort)
}
