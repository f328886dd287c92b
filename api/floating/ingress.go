package floating

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
)

// An administrator can pin the ingress to an address of the pool, and let the Services of some namespaces use its
// other ports. The settings are on kube-system, which tenants cannot edit, and which exists before any Ingress.

// The annotations of [IngressSettingsKey]. Both are comma-separated lists.
const (
	IngressAddressAnnotation = "troupe.sh/ingress-address"
	IngressSharingAnnotation = "troupe.sh/share-ingress-address-with"
)

// IngressSettingsKey is the object that has the [IngressSettings].
var IngressSettingsKey = api.Key{Resource: "namespaces", Name: metav1.NamespaceSystem}

// IngressSettings are the ingress's pinned addresses, and the namespaces that can share them.
type IngressSettings struct {
	Addresses  []netip.Addr `json:"addresses,omitempty"` // at most one of each family
	SharedWith []string     `json:"sharedWith,omitempty"`
}

// IngressSettingsOf reads the valid settings of kube-system, which may be nil.
func IngressSettingsOf(system api.Object) (s IngressSettings) {
	if system != nil {
		s, _ = ParseIngressSettings(system.GetAnnotations()) // admission reports the error
	}
	return s
}

// ParseIngressSettings returns the valid items of the annotations, and an error for the first invalid one.
func ParseIngressSettings(annotations map[string]string) (s IngressSettings, err error) {
	items := func(key string) []string { return strings.Fields(strings.ReplaceAll(annotations[key], ",", " ")) }
	for _, item := range items(IngressAddressAnnotation) {
		a, parseErr := netip.ParseAddr(item)
		isPlainAddress := parseErr == nil && a.Zone() == "" && !a.Is4In6()
		if !isPlainAddress || s.addressIn(clusternet.FamilyOf(a)).IsValid() {
			err = cmp.Or(err, fmt.Errorf("annotation %s has the invalid item %q: specify at most one IP address of each family", IngressAddressAnnotation, item))
			continue
		}
		s.Addresses = append(s.Addresses, a)
	}
	for _, item := range items(IngressSharingAnnotation) {
		if len(validation.IsDNS1123Label(item)) > 0 {
			err = cmp.Or(err, fmt.Errorf("annotation %s has the invalid item %q: list the names of namespaces", IngressSharingAnnotation, item))
			continue
		}
		s.SharedWith = append(s.SharedWith, item)
	}
	return s, err
}

// Equal reports whether both have the same settings.
func (s IngressSettings) Equal(other IngressSettings) bool {
	return slices.Equal(s.Addresses, other.Addresses) && slices.Equal(s.SharedWith, other.SharedWith)
}

func (s IngressSettings) addressIn(f clusternet.Family) netip.Addr {
	if i := slices.IndexFunc(s.Addresses, f.Has); i >= 0 {
		return s.Addresses[i]
	}
	return netip.Addr{}
}

// Requests returns the requests of the ingress.
func (s IngressSettings) Requests() []Request {
	all := Ingress.Requests()
	for i, r := range all {
		if a := s.addressIn(r.Family); a.IsValid() {
			all[i] = Request{Owner: Ingress, Family: r.Family, Address: a.String(), annotation: IngressAddressAnnotation, sharing: sharing{withIngress: true}}
		}
	}
	return all
}

// Admit returns a Service's request, marked as sharing with the ingress if it requests a pinned address and may have it.
func (s IngressSettings) Admit(r Request) Request {
	r.sharing.withIngress = s.isRequestedBy(r) && s.obstacle(r) == ""
	return r
}

// Excludes reports whether a is pinned, and r is neither the ingress's request nor admitted.
func (s IngressSettings) Excludes(r Request, a netip.Addr) bool {
	return slices.Contains(s.Addresses, a) && !r.sharing.withIngress
}

func (s IngressSettings) isRequestedBy(r Request) bool {
	a := s.addressIn(r.Family)
	return a.IsValid() && r.Address == a.String()
}

// obstacle explains why a Service cannot share a pinned address, or returns "".
func (s IngressSettings) obstacle(r Request) string {
	switch {
	case !slices.Contains(s.SharedWith, r.sharing.namespace):
		return fmt.Sprintf("the annotation %s of the namespace kube-system does not list %s", IngressSharingAnnotation, r.sharing.namespace)
	case r.sharing.backends != "": // the address follows the proxy, and not the Service's pods
		return "the Service needs externalTrafficPolicy: Cluster"
	case r.sharing.ingressPort != 0:
		return fmt.Sprintf("port %d/TCP is reserved for Ingresses and Gateways", r.sharing.ingressPort)
	}
	return ""
}

// CheckIngress returns an error if s pins an address of the API, which kubeconfigs name.
func (t Table) CheckIngress(s IngressSettings) error {
	if i := slices.IndexFunc(s.Addresses, t.IsAPIAddress); i >= 0 {
		return fmt.Errorf("annotation %s: %s is the API's address, which kubeconfigs use: choose another, or remove it from --address-pool so that the API moves, pin it, and add it again", IngressAddressAnnotation, s.Addresses[i])
	}
	return nil
}

// IsAPIAddress reports whether a is allocated to the API, which keeps it even if it is pinned.
func (t Table) IsAPIAddress(a netip.Addr) bool {
	return a.IsValid() && t.APIEndpointOf(clusternet.FamilyOf(a)).Addr() == a
}

// IngressWarnings describes the settings that would have no effect, and the owners that would lose an address.
func (t Table) IngressWarnings(s IngressSettings) (warnings []string) {
	if len(s.SharedWith) > 0 && len(s.Addresses) == 0 {
		warnings = append(warnings, fmt.Sprintf("annotation %s has no effect until you set %s", IngressSharingAnnotation, IngressAddressAnnotation))
	}
	for _, a := range s.Addresses {
		if !t.Pool.Contains(a) {
			warnings = append(warnings, fmt.Sprintf("the ingress does not get %s, because it is not in the address pool: add it to --address-pool on a server", a))
		}
	}
	for _, a := range t.Allocations {
		service, isService := a.Owner.Service()
		mayStay := a.Owner == Ingress || isService && slices.Contains(s.SharedWith, service.Namespace)
		if slices.Contains(s.Addresses, a.Address) && !mayStay {
			warnings = append(warnings, fmt.Sprintf("%s loses %s to the ingress: update the DNS records that point to it", a.Owner.Describe(), a.Address))
		}
	}
	return warnings
}
