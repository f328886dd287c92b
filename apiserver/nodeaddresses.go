package apiserver

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	kadmission "k8s.io/apiserver/pkg/admission"
	cloudapi "k8s.io/cloud-provider/api"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/nodeaddress"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// keepAgentAddresses keeps the agent's InternalIPs at the start of a Node's addresses. A cloud
// controller manager periodically replaces the whole list, and never knows the WireGuard address. If
// the agent had to restore its addresses, routes to the node would break each time. Agents do not write
// through admission, so they can change these addresses.
func keepAgentAddresses(req kadmission.Attributes) {
	stored, _ := req.GetOldObject().(*core.Node)
	updated, _ := req.GetObject().(*core.Node)
	if stored == nil || updated == nil || req.GetSubresource() != "status" {
		return
	}
	if stored.Annotations[pki.MachineAnnotation] == "" && stored.Annotations[cloudapi.AnnotationAlphaProvidedIPAddr] == "" {
		return // other nodes do not route to it, and it expects no cloud controller
	}
	node := &corev1.Node{
		ObjectMeta: stored.ObjectMeta, Spec: corev1.NodeSpec{PodCIDRs: stored.Spec.PodCIDRs}, Status: corev1.NodeStatus{Addresses: versionedAddresses(stored)},
	}
	agentAddresses := nodeaddress.OfAgent(node)
	// An IPv6 address that the agent does not report on an interface is the cloud controller's, or outdated.
	if host6 := nodeaddress.Host(node, clusternet.IPv6); slices.Contains(api.ReservedOf(node).Addresses, host6) {
		agentAddresses = nodeaddress.Prepend(agentAddresses, []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: host6.String()}})
	}
	all := nodeaddress.Prepend(agentAddresses, versionedAddresses(updated))
	updated.Status.Addresses = nil
	for _, a := range all {
		updated.Status.Addresses = append(updated.Status.Addresses, core.NodeAddress{Type: core.NodeAddressType(a.Type), Address: a.Address})
	}
}

func versionedAddresses(n *core.Node) (all []corev1.NodeAddress) {
	for _, a := range n.Status.Addresses {
		all = append(all, corev1.NodeAddress{Type: corev1.NodeAddressType(a.Type), Address: a.Address})
	}
	return all
}
