package clusternet

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
)

// Family is an IP family. The zero value is IPv4.
type Family uint8

// The IP families.
const (
	IPv4 Family = iota
	IPv6
)

// FamilyOf returns the family of a valid address. An IPv4-mapped address is IPv4.
func FamilyOf(a netip.Addr) Family {
	if a.Unmap().Is4() {
		return IPv4
	}
	return IPv6
}

// String returns "IPv4" or "IPv6".
func (f Family) String() string { return string(f.Core()) }

// Core returns the family as a Service names it.
func (f Family) Core() corev1.IPFamily {
	if f == IPv6 {
		return corev1.IPv6Protocol
	}
	return corev1.IPv4Protocol
}

// AddressType returns the family as an EndpointSlice names it.
func (f Family) AddressType() discoveryv1.AddressType { return discoveryv1.AddressType(f.Core()) }

// Has reports whether a is a valid address of the family.
func (f Family) Has(a netip.Addr) bool { return a.IsValid() && FamilyOf(a) == f }

// Bits returns the length of the family's addresses.
func (f Family) Bits() int { return f.Unspecified().BitLen() }

// Unspecified returns 0.0.0.0 or ::.
func (f Family) Unspecified() netip.Addr {
	if f == IPv6 {
		return netip.IPv6Unspecified()
	}
	return netip.IPv4Unspecified()
}

// Select returns the value for the family.
func Select[T any](f Family, ipv4, ipv6 T) T {
	if f == IPv6 {
		return ipv6
	}
	return ipv4
}

// First returns the first of the texts that is an address of the family; it is invalid if there is none.
func (f Family) First(texts ...string) netip.Addr {
	for _, text := range texts {
		if a, err := netip.ParseAddr(text); err == nil && a.Zone() == "" && f.Has(a) {
			return a.Unmap()
		}
	}
	return netip.Addr{}
}

// PodIP returns the family's address in a pod's status; it is invalid if the pod has none.
func (f Family) PodIP(status *corev1.PodStatus) netip.Addr {
	if a := f.First(status.PodIP); a.IsValid() {
		return a
	}
	for _, ip := range status.PodIPs {
		if a := f.First(ip.IP); a.IsValid() {
			return a
		}
	}
	return netip.Addr{}
}

// ClusterIP returns a Service's cluster IP of the family; it is invalid if the Service has none.
func (f Family) ClusterIP(s *corev1.Service) netip.Addr {
	if a := f.First(s.Spec.ClusterIP); a.IsValid() {
		return a
	}
	return f.First(s.Spec.ClusterIPs...)
}

// PodCIDR returns a node's pod CIDR of the family; it is invalid if the node has none.
func (f Family) PodCIDR(n *corev1.Node) netip.Prefix {
	for _, text := range append([]string{n.Spec.PodCIDR}, n.Spec.PodCIDRs...) {
		if p, err := netip.ParsePrefix(text); err == nil && f.Has(p.Addr()) {
			return p
		}
	}
	return netip.Prefix{}
}

// ServiceFamilies returns the families of a Service, the primary one first. A Service that names
// none, such as one of type ExternalName, is IPv4.
func ServiceFamilies(s *corev1.Service) []Family {
	if len(s.Spec.IPFamilies) == 0 {
		return []Family{IPv4}
	}
	families := make([]Family, len(s.Spec.IPFamilies))
	for i, f := range s.Spec.IPFamilies {
		if f == corev1.IPv6Protocol {
			families[i] = IPv6
		}
	}
	return families
}
