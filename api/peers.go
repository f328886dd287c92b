package api

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// NetworkPolicies is the resource name of NetworkPolicy objects.
const NetworkPolicies = "networkpolicies.networking.k8s.io"

// PeerAddress is [PeerAddressOf] for IPv4, which every pod on the pod network has.
func PeerAddress(p *corev1.Pod) netip.Addr { return PeerAddressOf(clusternet.IPv4, p) }

// PeerAddressOf returns the address of a family by which NetworkPolicies know a pod. It is invalid for
// a pod on the host's network, and for a terminated pod, whose address another pod may have by now.
func PeerAddressOf(f clusternet.Family, p *corev1.Pod) netip.Addr {
	if p.Spec.HostNetwork || Ended(p.Status.Phase) {
		return netip.Addr{}
	}
	return f.PodIP(&p.Status)
}

// NamedPorts returns the named ports of a pod's containers, followed by those of its sidecars.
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
