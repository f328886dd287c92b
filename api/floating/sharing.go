package floating

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/phrase"
)

// This file decides whether LoadBalancer Services can share a floating address, as with MetalLB's allow-shared-ip.

// sharing is what decides whether Services can have the same address. Without a key, a Service can
// share only with the ingress.
type sharing struct {
	namespace, key string
	backends       string // only with externalTrafficPolicy: Local, where the address must be on a node with backends: their selector
	ports          []string
	ingressPort    int32 // one of the ports that nodes do not forward at an address of the ingress, or 0
	withIngress    bool  // the request is the ingress's for a pinned address, or is admitted to that address
}

// sharingOf reads the sharing settings of svc. addressKey is the annotation that requests its address, if any.
func sharingOf(svc *corev1.Service, addressKey string) sharing {
	s := sharing{namespace: svc.Namespace, key: svc.Annotations[metalLBKey(svc, metalLBSharing)]}
	switch {
	case s.key != "":
		s.key = metalLB + s.key
	case addressKey == kubeVIPAddresses: // kube-vip needs no key
		s.key = kubeVIP
	}
	if svc.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
		s.backends = labels.Set(svc.Spec.Selector).String()
		if s.backends == "" { // without a selector, its backends are unlike any other Service's
			s.backends = svc.Name
		}
	}
	for _, p := range svc.Spec.Ports {
		s.ports = append(s.ports, fmt.Sprintf("%d/%s", p.Port, p.Protocol))
		if p.Protocol == corev1.ProtocolTCP && gatewayapi.PortProtocol(uint16(p.Port)) != "" {
			s.ingressPort = p.Port
		}
	}
	slices.Sort(s.ports)
	return s
}

const otherNamespace = "only Services of one namespace can share an address"

// obstacle explains why two Services cannot share an address, or returns "". A sharing key is no
// secret, so it admits no other namespace, whose Service could serve any free port under the owner's DNS name.
func (s sharing) obstacle(other sharing) string {
	switch {
	case s.withIngress && other.withIngress: // an administrator has listed their namespaces
	case s.key == "" || s.key != other.key:
		return "they do not have the same value in " + metalLB + metalLBSharing
	case s.namespace != other.namespace:
		return otherNamespace
	case s.backends != other.backends:
		return "both need externalTrafficPolicy: Cluster, or both Local and the same selector"
	}
	for _, port := range s.ports {
		if _, both := slices.BinarySearch(other.ports, port); both {
			return "both use port " + port
		}
	}
	return ""
}

// Shares reports whether r can have the same address as any other request.
func (r Request) Shares() bool { return r.sharing.key != "" || r.sharing.withIngress }

// CanJoin reports whether r can have the same address as all of owners.
func (r Request) CanJoin(owners []Request) bool {
	return !slices.ContainsFunc(owners, func(o Request) bool { return r.sharing.obstacle(o.sharing) != "" })
}

// ServiceProblem explains why a Service's request has no address. [Table.Problem] ignores sharing, so its problem
// is dropped if r can join all the owners at some allocated address that it accepts.
func (t Table) ServiceProblem(r Request, lookup func(api.Key) api.Object) Problem {
	r = t.Ingress.Admit(r)
	if requested, _ := netip.ParseAddr(r.Address); t.Pool.Of(r.Family).Contains(requested) && t.Ingress.Excludes(r, requested) {
		return Problem{catalog.AddressTaken, r.cannotShare(Ingress, t.Ingress.obstacle(r))}
	}
	problem := t.Problem(r)
	if problem.Reason == "" || !r.Shares() {
		return problem
	}
	joinable := map[string]bool{} // by address
	for _, a := range t.Allocations {
		key, isService := a.Owner.Service()
		canJoin, seen := joinable[a.Address.String()]
		ruledOut := seen && !canJoin
		if !r.Accepts(a.Address) || t.Ingress.Excludes(r, a.Address) || ruledOut {
			continue
		}
		if !isService { // at a pinned address, this is the ingress, the API, or a Gateway that is about to leave
			joinable[a.Address.String()] = r.sharing.withIngress && a.Owner != API
			continue
		}
		svc, _ := lookup(key).(*corev1.Service)
		var other Request
		for _, o := range RequestsOf(svc) {
			if o.Family == r.Family {
				other = t.Ingress.Admit(o)
			}
		}
		obstacle := r.sharing.obstacle(other.sharing)
		if key.Namespace != r.sharing.namespace && !r.sharing.withIngress { // any other explanation would reveal details of another namespace's Service
			obstacle = otherNamespace
		}
		joinable[a.Address.String()] = obstacle == ""
		if obstacle != "" && r.Address != "" {
			problem.Message = r.cannotShare(a.Owner, obstacle)
		}
	}
	for _, ok := range joinable {
		if ok {
			return Problem{}
		}
	}
	return problem
}

func (r Request) cannotShare(with Owner, obstacle string) phrase.Text {
	return phrase.Format("%s %s cannot be shared with %s: %s; change that, or choose another address", r.addressSource(), r.Address, with.Describe(), obstacle)
}
