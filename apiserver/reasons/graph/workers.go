package graph

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

// IsWorker reports whether no Service or host port publishes a port of p. Compose gives every pod a Service that
// forwards all ports, which therefore does not count.
func IsWorker(v view.View, p *corev1.Pod) bool {
	publishes := func(svc *corev1.Service) bool { return len(svc.Spec.Ports) > 0 && !dockercompat.ForwardsAllPorts(svc) }
	return !slices.ContainsFunc(Services(v, p), publishes) && !slices.ContainsFunc(p.Spec.Containers, hasHostPort)
}

func hasHostPort(c corev1.Container) bool {
	return slices.ContainsFunc(c.Ports, func(port corev1.ContainerPort) bool { return port.HostPort != 0 })
}

// ServesOnlyMetrics reports whether p has Services, and all their ports are named for metrics, as is usual for a
// controller. The name of the port, of its target, or of a Service with one port counts.
func ServesOnlyMetrics(v view.View, p *corev1.Pod) bool {
	namesMetrics := func(name string) bool { return slices.Contains(strings.Split(name, "-"), "metrics") }
	servesMore := func(svc *corev1.Service) bool {
		isOther := func(port corev1.ServicePort) bool {
			return !namesMetrics(port.Name) && !namesMetrics(port.TargetPort.StrVal) && (len(svc.Spec.Ports) > 1 || !namesMetrics(svc.Name))
		}
		return len(svc.Spec.Ports) == 0 || dockercompat.ForwardsAllPorts(svc) || slices.ContainsFunc(svc.Spec.Ports, isOther)
	}
	services := Services(v, p)
	return len(services) > 0 && !slices.ContainsFunc(services, servesMore) && !slices.ContainsFunc(p.Spec.Containers, hasHostPort)
}
