package api

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// This file allocates cluster IPs and node ports for the registry, the actor that orders all writes. There is no
// allocation bitmap: a value is taken if a stored Service is indexed under its term (see [Indexes]).

// The default range of node ports, as in Kubernetes.
const (
	NodePortFirst = 30000
	NodePortLast  = 32767
)

// AnyClusterIP and AnyClusterIP6 ask the registry for any free cluster IP of their family. No client
// can request them, because they are in no range.
const (
	AnyClusterIP  = "0.0.0.0"
	AnyClusterIP6 = "::"
)

// ServiceRange holds the ranges from which Services get their cluster IPs and node ports.
type ServiceRange struct {
	netip.Prefix // IPv4, a /12 to a /28
	NodePorts    PortRange
	Prefix6      netip.Prefix // a /108 to a /124; invalid unless the cluster is dual-stack
}

// Of returns the range of one family, as the Prefix on which the methods of the result work.
func (r ServiceRange) Of(f clusternet.Family) ServiceRange {
	return ServiceRange{Prefix: clusternet.Select(f, r.Prefix, r.Prefix6), NodePorts: r.NodePorts}
}

// APIService is the service by which pods find the API.
var APIService = Key{Resource: "services", Namespace: metav1.NamespaceDefault, Name: "kubernetes"}

// DNSService names the cluster DNS address.
var DNSService = Key{Resource: "services", Namespace: metav1.NamespaceSystem, Name: "kube-dns"}

// API returns the address of [APIService]: the first of the range.
func (r ServiceRange) API() netip.Addr { return r.nth(1) }

// DNS is the address of the cluster's DNS server, the tenth. Only [DNSService] gets it.
func (r ServiceRange) DNS() netip.Addr { return r.nth(10) }

// nth returns the address at offset n of the range. An offset fits the last four bytes in both families.
func (r ServiceRange) nth(n uint32) netip.Addr {
	bytes := r.Masked().Addr().AsSlice()
	low := bytes[len(bytes)-4:]
	binary.BigEndian.PutUint32(low, binary.BigEndian.Uint32(low)+n)
	a, _ := netip.AddrFromSlice(bytes)
	return a
}

// size is the number of addresses, without the first and the last.
func (r ServiceRange) size() uint32 { return 1<<(r.Addr().BitLen()-r.Bits()) - 2 }

// Check returns an error if no Service can have the address, even if it is free.
func (r ServiceRange) Check(a netip.Addr) error {
	if a.Is6() && r.Prefix6.IsValid() {
		r = r.Of(clusternet.IPv6)
	}
	switch {
	case !r.Contains(a) || a == r.nth(0) || a == r.nth(r.size()+1):
		return fmt.Errorf("the provided IP (%s) is not in the valid range. The range of valid IPs is %s", a, r.Masked())
	case a == r.DNS():
		return fmt.Errorf("the provided IP (%s) is reserved for the cluster's DNS server", a)
	}
	return nil
}

// AddressTerm is the index term of a cluster IP. All spellings of an IPv6 address have the same one.
func AddressTerm(a string) string {
	if strings.Contains(a, ":") {
		if parsed, err := netip.ParseAddr(a); err == nil {
			a = parsed.String()
		}
	}
	return "clusterip=" + a
}

// NodePortTerm is the index term of a node port.
func NodePortTerm(port int32) string { return fmt.Sprintf("nodeport=%d", port) }

// ServiceTerms returns the index terms of a Service's exclusive allocations: its cluster IPs and node ports.
func ServiceTerms(s *corev1.Service) (terms []string) {
	for _, a := range clusterIPs(s) {
		if a != "" && a != corev1.ClusterIPNone {
			terms = append(terms, AddressTerm(a))
		}
	}
	seen := map[int32]bool{0: true} // 0 means no node port
	for _, p := range nodePorts(s) {
		if !seen[p] {
			seen[p] = true
			terms = append(terms, NodePortTerm(p))
		}
	}
	return terms
}

// clusterIPs returns a new slice with a Service's primary cluster IP, which can be empty, and its secondary one.
func clusterIPs(s *corev1.Service) []string {
	all := []string{s.Spec.ClusterIP}
	if len(s.Spec.ClusterIPs) > 1 {
		all = append(all, s.Spec.ClusterIPs[1:]...)
	}
	return all
}

// OutsideTerms returns the index terms of a Service's load balancer ports and external IPs. Other Services can
// request the same ones.
func OutsideTerms(s *corev1.Service) (terms []string) {
	if s == nil {
		return nil
	}
	for _, p := range s.Spec.Ports {
		if s.Spec.Type == corev1.ServiceTypeLoadBalancer && s.Spec.LoadBalancerClass == nil {
			terms = append(terms, BalancerTerm(p))
		}
		for _, ip := range s.Spec.ExternalIPs {
			terms = append(terms, ExternalTerm(ip, p))
		}
	}
	return terms
}

// BalancerTerm is the index term of a load balancer's port. It has no address, because load balancers share the
// nodes' addresses.
func BalancerTerm(p corev1.ServicePort) string {
	return fmt.Sprintf("balancer=%s/%d", p.Protocol, p.Port)
}

// ExternalTerm is the term of a port at one of a service's externalIPs.
func ExternalTerm(ip string, p corev1.ServicePort) string {
	return fmt.Sprintf("external=%s/%s/%d", ip, p.Protocol, p.Port)
}

// nodePorts returns a Service's node ports, with the health check's last.
func nodePorts(s *corev1.Service) (ports []int32) {
	for _, p := range s.Spec.Ports {
		ports = append(ports, p.NodePort)
	}
	return append(ports, s.Spec.HealthCheckNodePort)
}

// FreeAddress returns a cluster IP of a family that no Service has.
type FreeAddress func(f clusternet.Family, seed uint64) (netip.Addr, bool)

// allocateClusterIPs replaces the requests for any cluster IP in s, and checks the other addresses.
func (r ServiceRange) allocateClusterIPs(s *corev1.Service, seed uint64, taken func(term string) bool, free FreeAddress) (errs field.ErrorList) {
	if s.Spec.Type == corev1.ServiceTypeExternalName || s.Spec.ClusterIP == corev1.ClusterIPNone {
		return nil
	}
	path, all := field.NewPath("spec", "clusterIPs"), clusterIPs(s)
	for i, a := range all {
		if a == "" || a == AnyClusterIP || a == AnyClusterIP6 {
			family := clusternet.IPv4
			if a == AnyClusterIP6 {
				family = clusternet.IPv6
			}
			if !r.Of(family).IsValid() {
				return field.ErrorList{field.Invalid(path, a, "failed to allocate IP: the leader has no IPv6 Service range yet; try again when all servers have restarted")}
			}
			address, ok := free(family, seed)
			if !ok {
				return field.ErrorList{field.Invalid(path, a,
					fmt.Sprintf("failed to allocate IP: every address of the service range %s is taken; delete unused Services, or make them headless", r.Of(family).Masked()))}
			}
			all[i] = address.String()
			s.Spec.ClusterIP, s.Spec.ClusterIPs = all[0], all
			continue
		}
		address, err := netip.ParseAddr(a)
		isDNSService := s.Namespace == DNSService.Namespace && s.Name == DNSService.Name
		ownsDNSAddress := err == nil && address == r.DNS() && isDNSService
		if err == nil && !ownsDNSAddress {
			err = r.Check(address)
		}
		if err == nil && taken(AddressTerm(a)) {
			err = errAddressTaken
		}
		if err != nil {
			errs = append(errs, field.Invalid(path, s.Spec.ClusterIPs, fmt.Sprintf("failed to allocate IP %s: %v", a, err)))
		}
	}
	return errs
}

// Reallocate assigns the cluster IPs and node ports that a Service leaves open, and checks
// those that it requests. taken reports whether another Service has an index term; free is
// [ServiceRange.Free] of a family, or a shortcut if its range is known to be full. The choice depends
// on the Service's UID and on what is free. The lower part of each range, which Kubernetes
// reserves for explicit requests, is used last.
//
// The Service replaces old, which may be nil. It keeps the node ports of old, even
// if the range no longer has them.
func (r ServiceRange) Reallocate(s, old *corev1.Service, taken func(term string) bool, free FreeAddress) error {
	seed := fnv.New64a()
	_, _ = seed.Write([]byte(s.UID))
	errs := r.allocateClusterIPs(s, seed.Sum64(), taken, free)
	spec := field.NewPath("spec")
	used := map[int32]bool{} // by this service
	for _, p := range nodePorts(s) {
		used[p] = true
	}
	oldPorts := map[int32]bool{}
	if old != nil {
		for _, p := range nodePorts(old) {
			oldPorts[p] = true
		}
	}
	// A new port outside the range is a placeholder for any free port; see [PortRange.Placeholder].
	granted := map[int32]int32{} // the allocated port, by placeholder
	exhausted := false           // no port is free
	// grant replaces a placeholder in *port with a free port, or checks that a requested port is free.
	grant := func(at *field.Path, port *int32) {
		switch p := *port; {
		case p == 0:
		case granted[p] != 0:
			*port = granted[p]
		case r.NodePorts.Check(int(p)) != nil && !oldPorts[p]:
			var free int32
			if !exhausted {
				var ok bool
				free, ok = r.NodePorts.pick(seed.Sum64()+uint64(len(granted)), func(n int32) bool { return !used[n] && !taken(NodePortTerm(n)) })
				exhausted = !ok
			}
			if exhausted {
				first, last := r.NodePorts.bounds()
				errs = append(errs, field.Invalid(at, 0, fmt.Sprintf("failed to allocate a nodePort: every port from %d to %d is taken; delete unused Services", first, last)))
				return
			}
			granted[p] = free
			*port = granted[p]
			used[*port] = true
		case taken(NodePortTerm(p)):
			errs = append(errs, field.Invalid(at, p, errPortTaken.Error()))
		}
	}
	for i := range s.Spec.Ports {
		port := &s.Spec.Ports[i].NodePort
		if *port == 0 && hasNodePorts(s) { // it did not come through the API server
			*port = -int32(i) - 1 // a unique placeholder
		}
		grant(spec.Child("ports").Index(i).Child("nodePort"), port)
	}
	grant(spec.Child("healthCheckNodePort"), &s.Spec.HealthCheckNodePort)
	if len(errs) > 0 {
		return apierrors.NewInvalid(KindOf(s).GroupKind(), s.Name, errs)
	}
	return nil
}

// hasNodePorts reports whether each port of a Service needs a node port.
func hasNodePorts(s *corev1.Service) bool {
	return s.Spec.Type == corev1.ServiceTypeNodePort ||
		s.Spec.Type == corev1.ServiceTypeLoadBalancer && ptr.Deref(s.Spec.AllocateLoadBalancerNodePorts, true)
}

// These errors have Kubernetes' wording.
var (
	errAddressTaken = errors.New("provided IP is already allocated")
	errPortTaken    = errors.New("provided port is already allocated")
)

// Free returns an unallocated address.
func (r ServiceRange) Free(seed uint64, taken func(term string) bool) (netip.Addr, bool) {
	size := r.size()
	reserved := min(max(16, (size+2)/16), 256) // Kubernetes' band for explicitly requested addresses
	n, ok := pick(seed, reserved, size, func(n uint32) bool {
		a := r.nth(n + 1)
		return a != r.DNS() && !taken(AddressTerm(a.String()))
	})
	return r.nth(n + 1), ok
}

// pick returns a free number below size. It scans the numbers from reserved upwards, starting at one that seed
// selects and wrapping around. Numbers below reserved are used last.
func pick(seed uint64, reserved, size uint32, free func(n uint32) bool) (uint32, bool) {
	reserved = min(reserved, size)
	first := uint32(seed % uint64(max(size-reserved, 1)))
	for i := range size - reserved {
		if n := reserved + (first+i)%(size-reserved); free(n) {
			return n, true
		}
	}
	for n := range reserved {
		if free(n) {
			return n, true
		}
	}
	return 0, false
}
