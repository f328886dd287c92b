// Package dnsservice maintains the kube-dns Service in kube-system, by whose name add-ons find
// the cluster DNS address. A Service of that name with another cluster IP is a user's and is not
// modified. The Decider runs in the control loop of package reconcile.
package dnsservice

import (
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Resources are those that the decider follows.
var Resources = []string{"namespaces", "services"}

// proxyNameLabel keeps the Service out of the nodes' rules. The Service has no endpoints, because
// each node answers for itself, and the rules reject traffic to a Service without endpoints.
const proxyNameLabel = "service.kubernetes.io/service-proxy-name"

// New returns the constructor of the decider. dns is the cluster DNS address.
func New(hub *journal.Hub, dns netip.Addr) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, address: dns.String()} }
}

type state struct {
	hub     *journal.Hub // this node's replica of the cluster state
	address string
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(time.Time) (d reconcile.Decision) {
	if reconcile.Closing(s.hub, api.DNSService.Namespace) {
		return d
	}
	replica := s.hub.Snapshot()
	stored := journal.MustLookup[*corev1.Service](replica, api.DNSService)
	if stored == nil || stored.Spec.ClusterIP == s.address {
		d.Changes = reconcile.Ensure(replica, api.DNSService, s.setClusterOwnedFields)
	}
	return d
}

// setClusterOwnedFields sets the fields of svc that the cluster owns.
func (s *state) setClusterOwnedFields(svc *corev1.Service) {
	metav1.SetMetaDataLabel(&svc.ObjectMeta, "k8s-app", "kube-dns")
	metav1.SetMetaDataLabel(&svc.ObjectMeta, proxyNameLabel, "troupe-dns")
	svc.Spec = corev1.ServiceSpec{
		Type: corev1.ServiceTypeClusterIP, ClusterIP: s.address, ClusterIPs: []string{s.address},
		IPFamilies: []corev1.IPFamily{corev1.IPv4Protocol}, IPFamilyPolicy: new(corev1.IPFamilyPolicySingleStack),
		SessionAffinity: corev1.ServiceAffinityNone, InternalTrafficPolicy: new(corev1.ServiceInternalTrafficPolicyCluster),
		Ports: []corev1.ServicePort{
			{Name: "dns", Protocol: corev1.ProtocolUDP, Port: 53, TargetPort: intstr.FromInt32(53)},
			{Name: "dns-tcp", Protocol: corev1.ProtocolTCP, Port: 53, TargetPort: intstr.FromInt32(53)},
		},
	}
}
