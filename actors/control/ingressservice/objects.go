package ingressservice

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// maxEndpoints is Kubernetes' limit for one EndpointSlice. Pods on further nodes use another node's proxy.
const maxEndpoints = 1000

// setManagedFields sets the managed fields of the troupe-ingress Service. claim lists the ports that the ingress
// reserves on the nodes, and the namespaces exempt from that.
func setManagedFields(svc *corev1.Service, claim ingressnet.Claim, dualStack bool) {
	svc.Labels = labels.Merge(svc.Labels, ingressnet.Labels())
	delete(svc.Annotations, ingressnet.YieldAnnotation)
	if len(claim.Exceptions) > 0 {
		metav1.SetMetaDataAnnotation(&svc.ObjectMeta, ingressnet.YieldAnnotation, claim.Annotation())
	}
	svc.Spec = corev1.ServiceSpec{
		Type: corev1.ServiceTypeClusterIP, ClusterIP: svc.Spec.ClusterIP, ClusterIPs: svc.Spec.ClusterIPs,
		IPFamilies: []corev1.IPFamily{corev1.IPv4Protocol}, IPFamilyPolicy: new(corev1.IPFamilyPolicySingleStack),
		SessionAffinity: corev1.ServiceAffinityNone, InternalTrafficPolicy: new(corev1.ServiceInternalTrafficPolicyCluster),
		TrafficDistribution: new(corev1.ServiceTrafficDistributionPreferSameNode),
	}
	// After an election, the leader can be a server that has not been restarted with the IPv6 ranges yet.
	if hasIPv6 := len(svc.Spec.ClusterIPs) > 1; dualStack || hasIPv6 {
		svc.Spec.IPFamilies = append(svc.Spec.IPFamilies, corev1.IPv6Protocol)
		svc.Spec.IPFamilyPolicy = new(corev1.IPFamilyPolicyPreferDualStack)
		if !hasIPv6 {
			// The Any constants are placeholders, for which addresses are allocated when the Service is written.
			svc.Spec.ClusterIP = cmp.Or(svc.Spec.ClusterIP, api.AnyClusterIP)
			svc.Spec.ClusterIPs = []string{svc.Spec.ClusterIP, api.AnyClusterIP6}
		}
	}
	for _, port := range claim.Ports {
		svc.Spec.Ports = append(svc.Spec.Ports, corev1.ServicePort{
			Name: ingressnet.PortName(port), Protocol: corev1.ProtocolTCP, Port: int32(port), TargetPort: intstr.FromInt32(int32(port)),
		})
	}
}

// servedPorts returns the ports for which a node is an endpoint.
func servedPorts(n *corev1.Node) []uint16 {
	if !nodecondition.InService(n) {
		return nil
	}
	return ingressapi.NodeStatusOf(n).Ports
}

// endpointsOf returns the nodes' proxies of one family, by port.
func endpointsOf(family clusternet.Family, nodes []*corev1.Node) map[uint16][]discoveryv1.Endpoint {
	endpoints := map[uint16][]discoveryv1.Endpoint{}
	for _, n := range nodes {
		address := ingressnet.EndpointOf(family, n)
		if !address.IsValid() {
			continue
		}
		for _, port := range servedPorts(n) {
			endpoints[port] = append(endpoints[port], discoveryv1.Endpoint{
				Addresses: []string{address.String()}, NodeName: new(n.Name),
				Conditions: discoveryv1.EndpointConditions{Ready: new(true)},
				Hints:      &discoveryv1.EndpointHints{ForNodes: []discoveryv1.ForNode{{Name: n.Name}}},
			})
		}
	}
	return endpoints
}

// sliceChanges maintains one EndpointSlice per port and family, because a node may serve only some of the ports.
func sliceChanges(replica *journal.State, svc *corev1.Service, nodes []*corev1.Node) (changes []command.Change) {
	wanted := map[api.Key]bool{}
	for _, family := range clusternet.ServiceFamilies(svc) {
		endpoints := endpointsOf(family, nodes)
		for _, port := range svc.Spec.Ports {
			key := api.Key{Resource: endpointSlices, Namespace: svc.Namespace, Name: svc.Name + "-" + port.Name + clusternet.Select(family, "", "-ipv6")}
			wanted[key] = true
			changes = append(changes, reconcile.Ensure(replica, key, func(desired *discoveryv1.EndpointSlice) {
				desired.AddressType = cmp.Or(desired.AddressType, family.AddressType()) // the field is immutable
				desired.Labels = labels.Merge(desired.Labels, labels.Set{discoveryv1.LabelServiceName: svc.Name, discoveryv1.LabelManagedBy: svc.Name})
				desired.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(svc, corev1.SchemeGroupVersion.WithKind("Service"))}
				desired.Ports = []discoveryv1.EndpointPort{{Name: &port.Name, Protocol: &port.Protocol, Port: &port.Port}}
				all := endpoints[uint16(port.Port)]
				desired.Endpoints = all[:min(len(all), maxEndpoints)]
			})...)
		}
	}
	for _, record := range replica.Index(api.OwnedBy(svc.UID), endpointSlices) {
		if slice := reconcile.Object(record); !wanted[record.Key] && record.Key.Namespace == svc.Namespace && slice.GetDeletionTimestamp() == nil {
			changes = append(changes, command.Change{Op: command.Delete, Key: record.Key, UID: slice.GetUID()})
		}
	}
	return changes
}
