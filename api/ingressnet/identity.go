package ingressnet

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/ingressapi"
)

const (
	managedByLabel = "app.kubernetes.io/managed-by"
	manager        = "troupe"
)

// Labels returns the labels of [Service], by which NetworkPolicies also select the proxies.
func Labels() map[string]string {
	return map[string]string{"app.kubernetes.io/name": Service.Name, managedByLabel: manager}
}

// ProxyAddress is [ProxyAddressOf] for IPv4.
func ProxyAddress(n *corev1.Node) netip.Addr { return ProxyAddressOf(clusternet.IPv4, n) }

// ProxyAddressOf returns the address of a node's proxy in the pod network: the first host address of the
// pod CIDR. Traffic between it and pods is not masqueraded. It is invalid if the node has no pod CIDR in
// the family, or if a CNI plugin has not put that address on the host, and so may give it to a pod.
func ProxyAddressOf(f clusternet.Family, n *corev1.Node) netip.Addr {
	first := f.PodCIDR(n).Masked().Addr().Next()
	if clusternet.OfNode(n).CNI && !slices.Contains(ingressapi.NodeStatusOf(n).Addresses, first) {
		return netip.Addr{}
	}
	return first
}

// EndpointOf returns the address at which [Service] reaches a node's proxy; it is invalid if there is
// none. With a CNI plugin, the node's internal address replaces a missing [ProxyAddressOf].
func EndpointOf(f clusternet.Family, n *corev1.Node) netip.Addr {
	if addr := ProxyAddressOf(f, n); addr.IsValid() || !clusternet.OfNode(n).CNI {
		return addr
	}
	for _, a := range n.Status.Addresses {
		if addr := f.First(a.Address); addr.IsValid() && a.Type == corev1.NodeInternalIP {
			return addr
		}
	}
	return netip.Addr{}
}

// PortName returns the name of one of the proxy's ports.
func PortName(port uint16) string {
	switch port {
	case ingressapi.HTTPPort:
		return "http"
	case ingressapi.HTTPSPort:
		return "https"
	}
	return fmt.Sprint("port-", port)
}

// ProxyPod returns a stand-in pod for one port of a proxy, against which NetworkPolicies are matched. It is never stored.
func ProxyPod(port uint16) *corev1.Pod {
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{
		Ports: []corev1.ContainerPort{{Name: PortName(port), ContainerPort: int32(port), Protocol: corev1.ProtocolTCP}},
	}}}}
	pod.Namespace, pod.Name, pod.Labels = Service.Namespace, Service.Name, Labels()
	return pod
}
