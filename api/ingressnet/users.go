package ingressnet

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
)

// HostPorts returns the TCP host ports of a pod that has not finished.
func HostPorts(pod *corev1.Pod) (ports []uint16) {
	if api.Ended(pod.Status.Phase) {
		return nil
	}
	for _, containers := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range containers {
			for _, p := range containers[i].Ports {
				if p.HostPort != 0 && p.Protocol == corev1.ProtocolTCP {
					ports = append(ports, uint16(p.HostPort))
				}
			}
		}
	}
	return ports
}

// IsExposed reports whether svc can have a port on an address other than its cluster IP.
func IsExposed(svc *corev1.Service) bool {
	return svc.Spec.Type == corev1.ServiceTypeLoadBalancer || svc.Spec.Type == corev1.ServiceTypeNodePort || len(svc.Spec.ExternalIPs) > 0
}

// Exposes reports whether svc asks for a TCP port on an address other than its cluster IP.
func Exposes(svc *corev1.Service, port uint16) bool {
	hasExternalAddress := svc.Spec.Type == corev1.ServiceTypeLoadBalancer || len(svc.Spec.ExternalIPs) > 0
	return hasNodePort(svc, port) || hasPort(svc, port) && hasExternalAddress
}

// IsExternalIP reports whether addr is one of the externalIPs of svc.
func IsExternalIP(svc *corev1.Service, addr netip.Addr) bool {
	return slices.ContainsFunc(svc.Spec.ExternalIPs, func(ip string) bool { return parseAddr(ip) == addr })
}

// BalancesOnNodes reports whether svc is a LoadBalancer that has, or waits for, a TCP port on the nodes' addresses.
func BalancesOnNodes(svc *corev1.Service, port uint16, nodes []*corev1.Node) bool {
	if svc.Spec.Type != corev1.ServiceTypeLoadBalancer || svc.Spec.LoadBalancerClass != nil || !hasPort(svc, port) {
		return false
	}
	if len(svc.Status.LoadBalancer.Ingress) == 0 {
		return !floating.HasPool(nodes)
	}
	return slices.ContainsFunc(nodes, func(n *corev1.Node) bool {
		return slices.ContainsFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool {
			return slices.ContainsFunc(svc.Status.LoadBalancer.Ingress, func(i corev1.LoadBalancerIngress) bool { return i.IP == a.Address })
		})
	})
}

func hasPort(svc *corev1.Service, port uint16) bool {
	return slices.ContainsFunc(svc.Spec.Ports, func(p corev1.ServicePort) bool { return p.Port == int32(port) && p.Protocol == corev1.ProtocolTCP })
}

func hasNodePort(svc *corev1.Service, port uint16) bool {
	return slices.ContainsFunc(svc.Spec.Ports, func(p corev1.ServicePort) bool { return p.NodePort == int32(port) && p.Protocol == corev1.ProtocolTCP })
}
