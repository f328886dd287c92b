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
	self   node                         // the records that do not depend on endpoints

	// names returns the names below apex, and apex itself for a headless Service. They are built on the
	// first query, so that the cost of an endpoint change does not grow with the Service's size.
	names func() map[string]node
}

func newService(apex string, o *corev1.Service, all []*discoveryv1.EndpointSlice) *service {
	s := &service{apex: apex, object: o, slices: all}
	s.self = s.apexNode()
	s.names = sync.OnceValue(s.compile)
	return s
}

// node looks up a name relative to the Service's name.
func (s *service) node(path string) node {
	if path != "" || s.exists() && s.headless() {
		return s.names()[path]
	}
	return s.self
}

// exists reports whether the Service can have names for its ports and endpoints.
func (s *service) exists() bool {
	return s.object != nil && !s.external() && (s.headless() || len(s.self.set) > 0)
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

// apexNode returns the records at the name of a Service that is not headless.
func (s *service) apexNode() (n node) {
	if s.object == nil {
		return node{}
	}
	if s.external() {
		// As in Kubernetes, an IP address is not a valid CNAME target.
		if _, err := netip.ParseAddr(s.object.Spec.ExternalName); err != nil {
			n = node{exists: true, alias: &dns.CNAME{Hdr: header(s.apex, dns.TypeCNAME), Target: dns.CanonicalName(s.object.Spec.ExternalName)}}
		}
		return n
	}
	for _, a := range clusterIPs(s.object) {
		n.set = append(n.set, addressRecord(s.apex, a))
	}
	n.exists, n.targets = len(n.set) > 0, n.set
	if n.exists {
		seen := map[int32]bool{} // TCP and UDP ports can share a number
		for _, p := range s.object.Spec.Ports {
			if !seen[p.Port] {
				seen[p.Port] = true
				n.set = append(n.set, srv(s.apex, p.Port, s.apex))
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

// label returns an endpoint's name within its Service: its hostname, or else its address with dashes.
func label(e discoveryv1.Endpoint, a netip.Addr) string {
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
func (s *service) compile() map[string]node {
	if !s.exists() {
		return nil
	}
	b := builder{s: s, nodes: map[string]*node{}, added: map[string]bool{}}
	if !s.headless() {
		for _, p := range s.object.Spec.Ports {
			b.port(p.Name, p.Protocol, p.Port, s.apex, s.self.targets)
		}
	}
	for _, slice := range s.slices {
		for _, endpoint := range slice.Endpoints {
			if s.ready(endpoint) {
				b.endpoint(slice, endpoint)
			}
		}
	}
	all := make(map[string]node, len(b.nodes))
	for path, n := range b.nodes {
		// node.records needs the records grouped by type.
		slices.SortStableFunc(n.set, func(a, b dns.RR) int { return int(a.Header().Rrtype) - int(b.Header().Rrtype) })
		all[path] = *n
	}
	return all
}

// builder gathers the nodes of a service.
type builder struct {
	s     *service
	nodes map[string]*node // by path below the service
	added map[string]bool  // the keys of the records added so far
}

// ensureNode returns the node at path, creating it if necessary.
func (b *builder) ensureNode(path string) *node {
	if b.nodes[path] == nil {
		b.nodes[path] = &node{exists: true}
	}
	return b.nodes[path]
}

// add adds a record once.
func (b *builder) add(set *[]dns.RR, path, key string, r func() dns.RR) {
	if key = path + " " + key; !b.added[key] {
		b.added[key] = true
		*set = append(*set, r())
	}
}

// endpoint adds an endpoint's addresses and ports at its own name, and for a headless Service also
// at the Service's names.
func (b *builder) endpoint(slice *discoveryv1.EndpointSlice, e discoveryv1.Endpoint) {
	for _, text := range e.Addresses {
		a, err := netip.ParseAddr(text)
		if err != nil {
			continue // the address type is FQDN
		}
		path := label(e, a)
		own := b.ensureNode(path)
		name := path + "." + b.s.apex
		b.add(&own.set, path, a.String(), func() dns.RR { return addressRecord(name, a) })
		if b.s.headless() {
			b.add(&b.ensureNode("").set, "", a.String(), func() dns.RR { return addressRecord(b.s.apex, a) })
		}
		for _, p := range slice.Ports {
			if p.Port == nil {
				continue
			}
			target := []dns.RR{addressRecord(name, a)}
			b.srv(path, name, *p.Port, name, target)
			if b.s.headless() {
				b.port(ptr.Deref(p.Name, ""), ptr.Deref(p.Protocol, ""), *p.Port, name, target)
				b.srv("", b.s.apex, *p.Port, name, target)
			}
		}
	}
}

// port adds the SRV record of a port, if the port has a name.
func (b *builder) port(name string, protocol corev1.Protocol, number int32, target string, targets []dns.RR) {
	if name == "" {
		return
	}
	path := portLabels(name, protocol)
	_, above := cutLastLabel(path)
	b.ensureNode(above)
	b.srv(path, path+"."+b.s.apex, number, target, targets)
}

func (b *builder) srv(path, name string, number int32, target string, targets []dns.RR) {
	n := b.ensureNode(path)
	r := srv(name, number, target)
	b.add(&n.set, path, r.String(), func() dns.RR { return r })
	for _, t := range targets {
		b.add(&n.targets, path, "target "+t.String(), func() dns.RR { return t })
	}
}
