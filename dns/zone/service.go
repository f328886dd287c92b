package zone

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"
)

// service is a Service with its EndpointSlices, which can arrive before the Service does.
type service struct {
	apex   string                       // web.default.svc.cluster.local.
	object *corev1.Service              // nil if only slices exist
	slices []*discoveryv1.EndpointSlice // sorted by name
	atApex nameRecords                  // the records that do not depend on endpoints

	// names returns the names below apex, and apex itself for a headless Service. They are built on the
	// first query, so that the cost of an endpoint change does not grow with the Service's size.
	names func() map[string]nameRecords
}

func newService(apex string, o *corev1.Service, all []*discoveryv1.EndpointSlice) *service {
	s := &service{apex: apex, object: o, slices: all}
	s.atApex = s.apexRecords()
	s.names = sync.OnceValue(s.compile)
	return s
}

// find looks up a name relative to the Service's name.
func (s *service) find(path string) nameRecords {
	dependsOnEndpoints := path != "" || (s.hasSubdomains() && s.headless())
	if dependsOnEndpoints {
		return s.names()[path]
	}
	return s.atApex
}

// hasSubdomains reports whether the Service can have names for its ports and endpoints.
func (s *service) hasSubdomains() bool {
	return s.object != nil && !s.external() && (s.headless() || len(s.atApex.rrs) > 0)
}

func (s *service) headless() bool { return s.object.Spec.ClusterIP == corev1.ClusterIPNone }

func (s *service) external() bool { return s.object.Spec.Type == corev1.ServiceTypeExternalName }

// clusterIPs returns the cluster IPs of o, which may be nil.
func clusterIPs(o *corev1.Service) (found []netip.Addr) {
	if o == nil || o.Spec.Type == corev1.ServiceTypeExternalName {
		return nil
	}
	texts := o.Spec.ClusterIPs
	if len(texts) == 0 {
		texts = []string{o.Spec.ClusterIP}
	}
	for _, text := range texts {
		if a, err := netip.ParseAddr(text); err == nil { // fails for None, and before allocation
			found = append(found, a)
		}
	}
	return found
}

// apexRecords returns the records at the name of a Service that is not headless.
func (s *service) apexRecords() (n nameRecords) {
	if s.object == nil {
		return nameRecords{}
	}
	if s.external() {
		// As in Kubernetes, an IP address is not a valid CNAME target.
		if _, err := netip.ParseAddr(s.object.Spec.ExternalName); err != nil {
			n = nameRecords{exists: true, alias: &dns.CNAME{Hdr: header(s.apex, dns.TypeCNAME), Target: dns.CanonicalName(s.object.Spec.ExternalName)}}
		}
		return n
	}
	for _, a := range clusterIPs(s.object) {
		n.rrs = append(n.rrs, addressRecord(s.apex, a))
	}
	n.exists = len(n.rrs) > 0
	n.targets = n.rrs // the SRV records below point to these addresses
	if n.exists {
		seen := map[int32]bool{} // TCP and UDP ports can share a number
		for _, p := range s.object.Spec.Ports {
			if !seen[p.Port] {
				seen[p.Port] = true
				n.rrs = append(n.rrs, srv(s.apex, p.Port, s.apex))
			}
		}
	}
	return n
}

func srv(name string, port int32, target string) dns.RR {
	return &dns.SRV{Hdr: header(name, dns.TypeSRV), Weight: 100, Port: uint16(port), Target: target}
}

// ready reports whether an endpoint gets DNS records.
func (s *service) ready(e discoveryv1.Endpoint) bool {
	return e.Conditions.Ready == nil || *e.Conditions.Ready || s.object.Spec.PublishNotReadyAddresses
}

// endpointLabel returns an endpoint's name within its Service: its hostname, or else its address with dashes.
func endpointLabel(e discoveryv1.Endpoint, a netip.Addr) string {
	if e.Hostname != nil && *e.Hostname != "" {
		return strings.ToLower(*e.Hostname)
	}
	dashed := strings.NewReplacer(".", "-", ":", "-").Replace(a.String())
	if strings.HasSuffix(dashed, "-") { // resolvers reject a label that ends with a dash
		dashed += "0"
	}
	return dashed
}

// portLabels returns the SRV prefix of a named port, such as _http._tcp.
func portLabels(name string, protocol corev1.Protocol) string {
	protocol = cmp.Or(protocol, corev1.ProtocolTCP)
	return "_" + strings.ToLower(name) + "._" + strings.ToLower(string(protocol))
}

// compile builds the records of the Service's named ports and endpoints.
func (s *service) compile() map[string]nameRecords {
	if !s.hasSubdomains() {
		return nil
	}
	b := builder{s: s, names: map[string]*nameRecords{}, added: map[string]bool{}}
	if !s.headless() {
		for _, p := range s.object.Spec.Ports {
			b.addPort(p.Name, p.Protocol, p.Port, s.apex, s.atApex.targets)
		}
	}
	for _, slice := range s.slices {
		for _, endpoint := range slice.Endpoints {
			if s.ready(endpoint) {
				b.addEndpoint(slice, endpoint)
			}
		}
	}
	all := make(map[string]nameRecords, len(b.names))
	for path, n := range b.names {
		// nameRecords.records needs the records grouped by type.
		slices.SortStableFunc(n.rrs, func(a, b dns.RR) int { return int(a.Header().Rrtype) - int(b.Header().Rrtype) })
		all[path] = *n
	}
	return all
}

// builder collects the records of a service, by name.
type builder struct {
	s     *service
	names map[string]*nameRecords // by path below the service
	added map[string]bool         // the keys of the records added so far
}

// ensureName returns the entry for path, creating it if necessary.
func (b *builder) ensureName(path string) *nameRecords {
	if b.names[path] == nil {
		b.names[path] = &nameRecords{exists: true}
	}
	return b.names[path]
}

// add appends the record that newRecord returns to set, unless key was already added at path.
func (b *builder) add(set *[]dns.RR, path, key string, newRecord func() dns.RR) {
	key = path + " " + key
	if !b.added[key] {
		b.added[key] = true
		*set = append(*set, newRecord())
	}
}

// addEndpoint adds an endpoint's addresses and ports at its own name, and for a headless Service also
// at the Service's names.
func (b *builder) addEndpoint(slice *discoveryv1.EndpointSlice, e discoveryv1.Endpoint) {
	for _, text := range e.Addresses {
		addr, err := netip.ParseAddr(text)
		if err != nil {
			continue // the address type is FQDN
		}
		path := endpointLabel(e, addr)
		atEndpoint := b.ensureName(path)
		name := path + "." + b.s.apex
		b.add(&atEndpoint.rrs, path, addr.String(), func() dns.RR { return addressRecord(name, addr) })
		if b.s.headless() {
			b.add(&b.ensureName("").rrs, "", addr.String(), func() dns.RR { return addressRecord(b.s.apex, addr) })
		}
		for _, p := range slice.Ports {
			if p.Port == nil {
				continue
			}
			target := []dns.RR{addressRecord(name, addr)}
			b.addSRV(path, name, *p.Port, name, target)
			if b.s.headless() {
				b.addPort(ptr.Deref(p.Name, ""), ptr.Deref(p.Protocol, ""), *p.Port, name, target)
				b.addSRV("", b.s.apex, *p.Port, name, target)
			}
		}
	}
}

// addPort adds the SRV record of a port, if the port has a name.
func (b *builder) addPort(name string, protocol corev1.Protocol, number int32, target string, targets []dns.RR) {
	if name == "" {
		return
	}
	path := portLabels(name, protocol)
	_, protocolLabel := cutLastLabel(path)
	b.ensureName(protocolLabel) // an empty non-terminal such as _tcp must not be NXDOMAIN
	b.addSRV(path, path+"."+b.s.apex, number, target, targets)
}

// addSRV adds an SRV record at path, and the target's address records for the additional section.
func (b *builder) addSRV(path, name string, number int32, target string, targets []dns.RR) {
	n := b.ensureName(path)
	r := srv(name, number, target)
	b.add(&n.rrs, path, r.String(), func() dns.RR { return r })
	for _, t := range targets {
		b.add(&n.targets, path, "target "+t.String(), func() dns.RR { return t })
	}
}
