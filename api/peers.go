package api

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// NetworkPolicies is their resource.
const NetworkPolicies = "networkpolicies.networking.k8s.io"

// PeerAddress is the address by which network policies know a pod; invalid if it has
// none of its own. That of a pod that has ended may be another's by now.
func PeerAddress(p *corev1.Pod) netip.Addr {
	addr, err := netip.ParseAddr(p.Status.PodIP)
	if err != nil || !addr.Is4() || p.Spec.HostNetwork || Ended(p.Status.Phase) {
		return netip.Addr{}
	}
	return addr
}

// NamedPorts are those of a pod's containers, then of its sidecars.
func NamedPorts(p *corev1.Pod) (ports []corev1.ContainerPort) {
	add := func(c *corev1.Container) {
		for _, port := range c.Ports {
			if port.Name != "" {
				ports = append(ports, port)
			}
		}
	}
	for i := range p.Spec.Containers {
		add(&p.Spec.Containers[i])
	}
	for i := range p.Spec.InitContainers {
		if c := &p.Spec.InitContainers[i]; ptr.Deref(c.RestartPolicy, "") == corev1.ContainerRestartPolicyAlways {
			add(c)
		}
	}
	return ports
}
