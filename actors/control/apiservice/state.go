// Package apiservice maintains the kubernetes Service in the default namespace, through which
// pods reach the API. The Service has the first address of the service range, and its
// endpoints are the server nodes
// (https://kubernetes.io/docs/tasks/run-application/access-api-from-pod/). A user-created
// Service with that name is not modified. The Decider runs in the control loop of package reconcile.
package apiservice

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// Resources lists the resources that the controller watches.
var Resources = []string{"namespaces", "services", "endpoints", "nodes"}

var endpointsKey = journal.Key[*corev1.Endpoints](api.APIService.Namespace, api.APIService.Name)

const (
	port     = 443
	portName = "https"

	// Labels that distinguish the built-in objects from a user's: component and provider on the Service, as in
	// Kubernetes, and managed-by on the Endpoints.
	labelComponent = "component"
	labelProvider  = "provider"
	managedBy      = "endpoints.kubernetes.io/managed-by"
	component      = "apiserver"
	provider       = "kubernetes"
)

// New returns the controller's Decider factory. The Service gets the first address of serviceRange, if it is free.
// standalone is the API address of a node that is not part of a cluster. In a cluster it is the zero value,
// and the servers' addresses come from their Nodes.
func New(hub *journal.Hub, serviceRange api.ServiceRange, standalone netip.AddrPort) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider {
		return &state{hub: hub, preferredIP: serviceRange.API(), standalone: standalone}
	}
}

type state struct {
	hub         *journal.Hub // this node's replica of the cluster state
	preferredIP netip.Addr
	standalone  netip.AddrPort
	servers     map[string]netip.AddrPort // API addresses of healthy servers, by node name
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() {
	s.servers = map[string]netip.AddrPort{}
	for _, node := range journal.MustList[*corev1.Node](s.hub, "") {
		s.trackServer(node.Name, node)
	}
}

// Changed implements [reconcile.Follower].
func (s *state) Changed(all []journal.Changed) {
	for _, c := range all {
		key := cmp.Or(c.New, c.Old).Key
		if key.Resource == "nodes" {
			s.trackServer(key.Name, journal.MustDecode[*corev1.Node](c.New))
		}
	}
}

// trackServer records the API address of a server that is reachable and has no fault.
func (s *state) trackServer(name string, n *corev1.Node) {
	delete(s.servers, name)
	if n == nil || n.DeletionTimestamp != nil || n.Annotations[api.JournalAnnotation] == "" { // only servers have that annotation
		return
	}
	if at, err := netip.ParseAddrPort(api.AddressOf(n)); err == nil && !nodecondition.IsUnreachable(n) && liveness.FaultOf(n).Reason == "" {
		s.servers[name] = at
	}
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(time.Time) (d reconcile.Decision) {
	if reconcile.Closing(s.hub, api.APIService.Namespace) {
		return d
	}
	replica := s.hub.Snapshot()
	svc := journal.MustLookup[*corev1.Service](replica, api.APIService)
	storedEndpoints := journal.MustLookup[*corev1.Endpoints](replica, endpointsKey)
	if svc != nil && !isManaged(svc, storedEndpoints) {
		return d
	}
	d.Changes = reconcile.Ensure(replica, api.APIService, s.setServiceFields)
	addresses := s.apiAddresses()
	if len(addresses) == 0 {
		return d // stale endpoints are better than none
	}
	endpointChanges := reconcile.Ensure(replica, endpointsKey, func(e *corev1.Endpoints) { setEndpointsFields(e, addresses) })
	d.Changes = append(d.Changes, endpointChanges...)
	return d
}

// isManaged reports whether svc is the built-in Service. It is not if a user created it or wrote its
// Endpoints.
func isManaged(svc *corev1.Service, storedEndpoints *corev1.Endpoints) bool {
	labelled := svc.Labels[labelComponent] == component && svc.Labels[labelProvider] == provider
	if storedEndpoints == nil {
		return labelled
	}
	manager := storedEndpoints.Labels[managedBy]
	return manager == component || manager != "" && labelled // if a selector was added, another controller has written the Endpoints
}

// apiAddresses returns the sorted addresses that serve the API.
func (s *state) apiAddresses() []netip.AddrPort {
	if s.standalone.IsValid() {
		return []netip.AddrPort{s.standalone}
	}
	return slices.Compact(slices.SortedFunc(maps.Values(s.servers), netip.AddrPort.Compare))
}

// setServiceFields sets the fields of the Service that the cluster owns.
func (s *state) setServiceFields(desired *corev1.Service) {
	address := desired.Spec.ClusterIP
	if _, err := netip.ParseAddr(address); err != nil { // not allocated yet, or cleared by a user
		address = s.preferredIP.String()
		if len(s.hub.Index(api.AddressTerm(address), api.APIService.Resource)) > 0 {
			address = api.AnyClusterIP // an older Service has the address and keeps it
		}
	}
	metav1.SetMetaDataLabel(&desired.ObjectMeta, labelComponent, component)
	metav1.SetMetaDataLabel(&desired.ObjectMeta, labelProvider, provider)
	desired.Spec = corev1.ServiceSpec{
		Type: corev1.ServiceTypeClusterIP, ClusterIP: address, ClusterIPs: []string{address},
		IPFamilies: []corev1.IPFamily{corev1.IPv4Protocol}, IPFamilyPolicy: new(corev1.IPFamilyPolicySingleStack),
		SessionAffinity: corev1.ServiceAffinityNone, InternalTrafficPolicy: new(corev1.ServiceInternalTrafficPolicyCluster),
		Ports: []corev1.ServicePort{{Name: portName, Protocol: corev1.ProtocolTCP, Port: port, TargetPort: intstr.FromString(portName)}},
	}
}

// setEndpointsFields makes the Endpoints list addresses. The EndpointSlices are mirrored from that object.
func setEndpointsFields(desired *corev1.Endpoints, addresses []netip.AddrPort) {
	metav1.SetMetaDataLabel(&desired.ObjectMeta, managedBy, component)
	desired.Subsets = nil
	// Each distinct port gets one subset, which lists only that port.
	byPort := slices.SortedStableFunc(slices.Values(addresses), func(a, b netip.AddrPort) int { return cmp.Compare(a.Port(), b.Port()) })
	for _, address := range byPort {
		if n := len(desired.Subsets); n == 0 || desired.Subsets[n-1].Ports[0].Port != int32(address.Port()) {
			desired.Subsets = append(desired.Subsets, corev1.EndpointSubset{
				Ports: []corev1.EndpointPort{{Name: portName, Port: int32(address.Port()), Protocol: corev1.ProtocolTCP}},
			})
		}
		last := &desired.Subsets[len(desired.Subsets)-1]
		last.Addresses = append(last.Addresses, corev1.EndpointAddress{IP: address.Addr().String()})
	}
}
