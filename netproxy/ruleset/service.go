package ruleset

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// Service is what one service asks of the table.
type Service struct {
	Since time.Time // the older one wins what two want
	Ports []Port
	Check HealthCheck
}

// HealthCheck is what load balancers are told of a service.
type HealthCheck struct {
	Port  uint16 // where they ask; 0: nowhere
	Local int    // endpoints on this machine that are ready
}

// Port is one port of it.
type Port struct {
	Name     string // of its chains, but for what is before
	Proto    uint8
	Fronts   []Front
	Any      []Endpoint    // who serve whoever comes, sorted
	Local    []Endpoint    // who serve when only this machine's may
	Affinity time.Duration // how long a client keeps its backend; 0: not at all
	Sources  []netip.Prefix
	Holds    bool // without endpoints, new connections wait: see [Service.Hold]
	// UnlessLocal are the external IPs that are forwarded only while the node itself does not have them.
	UnlessLocal []Addr
}

// Endpoint is a backend that may be in a port's turn.
type Endpoint struct {
	Backend
	Local bool // it runs on this machine
	// Self tells whether a client on this machine may be the backend itself: it
	// runs here, or nobody says where.
	Self bool
	// Pod is what stands behind it, and Leaving whether that is on its way out:
	// then it serves because there is nobody else.
	Pod     types.UID
	Leaving bool
}

// Front is where clients find a port.
type Front struct {
	Addr Addr // zero: any address of the machine's own
	Port uint16
	Way  Way
}

// Way is how connections to a front are led.
type Way uint8

// The ways, as the policies of a service's spec ask for them.
const (
	Inside        Way = iota // to any endpoint
	InsideLocal              // to this machine's alone
	Outside                  // to any, as the machine itself
	OutsideLocal             // to this machine's, untranslated; pods and the machine itself to any
	Balanced                 // Outside, from the allowed sources alone
	BalancedLocal            // OutsideLocal, from the allowed sources alone
)

// key is the front's in the table.
func (f Front) key(proto uint8) Key {
	if f.Addr == (Addr{}) {
		return Key{Map: NodePorts, Proto: proto, Port: f.Port}
	}
	return Key{Map: Services, Addr: f.Addr, Proto: proto, Port: f.Port}
}

// Labels by which services and slices say that they are not for us.
const (
	proxyNameLabel = "service.kubernetes.io/service-proxy-name"
	headlessLabel  = corev1.IsHeadlessService
)

// Compute is [ComputeFor] for IPv4.
func Compute(s *corev1.Service, slicesOf []*discoveryv1.EndpointSlice, node, zone string) Service {
	return ComputeFor(clusternet.IPv4, s, slicesOf, node, zone)
}

// ComputeFor turns a Service and its EndpointSlices into what it needs in one family's table, on a
// node in a zone. A Service without a cluster IP of the family, such as a headless one, needs nothing.
func ComputeFor(f clusternet.Family, s *corev1.Service, slicesOf []*discoveryv1.EndpointSlice, node, zone string) Service {
	out := Service{Since: s.CreationTimestamp.Time}
	if _, others := s.Labels[proxyNameLabel]; others || s.Spec.Type == corev1.ServiceTypeExternalName {
		return out
	}
	ips := clusterIPs(f, s)
	if len(ips) == 0 {
		return out
	}
	affinity := affinityOf(s)
	limited := len(s.Spec.LoadBalancerSourceRanges) > 0 // without a range of this family, no client of it is allowed
	insideLocal := s.Spec.InternalTrafficPolicy != nil && *s.Spec.InternalTrafficPolicy == corev1.ServiceInternalTrafficPolicyLocal
	outsideLocal := s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
	for _, sp := range s.Spec.Ports {
		proto, ok := ProtoOf(sp.Protocol)
		if !ok {
			continue
		}
		p := Port{Name: portName(s, sp), Proto: proto, Affinity: affinity}
		p.add(ips, sp.Port, pick(insideLocal, InsideLocal, Inside))
		p.add(addrs(f, s.Spec.ExternalIPs), sp.Port, pick(outsideLocal, OutsideLocal, Outside))
		balanced := pick(outsideLocal, OutsideLocal, Outside)
		if limited {
			balanced, p.Sources = pick(outsideLocal, BalancedLocal, Balanced), sourcesOf(f, s)
		}
		p.add(ingressIPs(f, s, sp), sp.Port, balanced)
		if sp.NodePort != 0 {
			p.add([]Addr{{}}, sp.NodePort, pick(outsideLocal, OutsideLocal, Outside))
		}
		p.serve(endpoints(f, sp, slicesOf, node, zone), insideLocal || outsideLocal)
		out.Ports = append(out.Ports, p)
		if out.Check.Port = uint16(s.Spec.HealthCheckNodePort); out.Check.Port != 0 && slices.ContainsFunc(p.Local, func(e Endpoint) bool { return !e.Leaving }) {
			out.Check.Local = max(out.Check.Local, len(p.Local))
		}
	}
	return out
}

func pick(local bool, if_, else_ Way) Way {
	if local {
		return if_
	}
	return else_
}

// add adds fronts, each once: the first way counts.
func (p *Port) add(at []Addr, port int32, way Way) {
	for _, a := range at {
		f := Front{a, uint16(port), way}
		if !slices.ContainsFunc(p.Fronts, func(o Front) bool { return o.Addr == f.Addr && o.Port == f.Port }) {
			p.Fronts = append(p.Fronts, f)
		}
	}
}

// candidate is an endpoint before it is known who serves.
type candidate struct {
	Endpoint
	ready, serving bool
	hints          [2]hint
}

// serve chooses who serve: those that are ready, and where there is none of
// them those that serve still while they end, as in Kubernetes (KEP-1669).
func (p *Port) serve(all []candidate, local bool) {
	p.Any = serving(nearest(all))
	if local {
		p.Local = serving(slices.DeleteFunc(slices.Clone(all), func(c candidate) bool { return !c.Local }))
	}
}

func serving(all []candidate) (out []Endpoint) {
	ready := slices.ContainsFunc(all, func(c candidate) bool { return c.ready })
	for _, c := range all {
		if c.ready || !ready && c.serving && c.Leaving {
			out = append(out, c.Endpoint)
		}
	}
	return out
}

// endpoints are those of a service's port, each once, sorted: this machine's
// come first.
func endpoints(f clusternet.Family, sp corev1.ServicePort, slicesOf []*discoveryv1.EndpointSlice, node, zone string) []candidate {
	byBackend := map[Backend]candidate{}
	for _, s := range slicesOf {
		if _, headless := s.Labels[headlessLabel]; headless || s.AddressType != f.AddressType() {
			continue
		}
		for _, port := range s.Ports {
			if ptr.Deref(port.Name, "") != sp.Name || cmp.Or(ptr.Deref(port.Protocol, ""), corev1.ProtocolTCP) != cmp.Or(sp.Protocol, corev1.ProtocolTCP) || port.Port == nil {
				continue
			}
			for _, e := range s.Endpoints {
				c, ok := candidateOf(e, node)
				if !ok || c.Addr.Family() != f {
					continue
				}
				c.hints = hintsOf(e, node, zone)
				c.Port = uint16(*port.Port)
				if old, twice := byBackend[c.Backend]; !twice || !old.ready && c.ready {
					byBackend[c.Backend] = c
				}
			}
		}
	}
	return slices.SortedFunc(maps.Values(byBackend), func(a, b candidate) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), a.compare(b.Backend))
	})
}

func rank(c candidate) int {
	if c.Local {
		return 0
	}
	return 1
}

func candidateOf(e discoveryv1.Endpoint, node string) (c candidate, ok bool) {
	if len(e.Addresses) == 0 {
		return c, false
	}
	a, err := netip.ParseAddr(e.Addresses[0])
	if err != nil {
		return c, false
	}
	if c.Addr, ok = AddrOf(a); !ok {
		return c, false
	}
	// What a slice does not say is so: ready, serving as it is ready, not leaving.
	c.ready = ptr.Deref(e.Conditions.Ready, true)
	c.serving = ptr.Deref(e.Conditions.Serving, c.ready)
	c.Leaving = ptr.Deref(e.Conditions.Terminating, false)
	c.Local = ptr.Deref(e.NodeName, "") == node
	c.Self = c.Local || e.NodeName == nil
	if e.TargetRef != nil && e.TargetRef.Kind == "Pod" {
		c.Pod = e.TargetRef.UID
	}
	return c, true
}

// ProtoOf is the number of a protocol; false: Kubernetes has no such one.
func ProtoOf(p corev1.Protocol) (uint8, bool) {
	switch p {
	case corev1.ProtocolTCP, "":
		return TCP, true
	case corev1.ProtocolUDP:
		return UDP, true
	case corev1.ProtocolSCTP:
		return SCTP, true
	default:
		return 0, false
	}
}

func clusterIPs(f clusternet.Family, s *corev1.Service) []Addr {
	if len(s.Spec.ClusterIPs) > 0 {
		return addrs(f, s.Spec.ClusterIPs)
	}
	return addrs(f, []string{s.Spec.ClusterIP})
}

// ingressIPs are where a load balancer has a port; one that does not say which
// ports it has somewhere has all.
func ingressIPs(f clusternet.Family, s *corev1.Service, p corev1.ServicePort) (out []Addr) {
	for _, i := range s.Status.LoadBalancer.Ingress {
		if len(i.Ports) > 0 && !slices.ContainsFunc(i.Ports, func(has corev1.PortStatus) bool { return has.Port == p.Port && has.Protocol == p.Protocol }) {
			continue
		}
		if i.IPMode == nil || *i.IPMode == corev1.LoadBalancerIPModeVIP {
			out = append(out, addrs(f, []string{i.IP})...)
		}
	}
	return out
}

// addrs returns the texts that are addresses of a family.
func addrs(f clusternet.Family, texts []string) (out []Addr) {
	for _, t := range texts {
		ip := f.First(t)
		if a, ok := AddrOf(ip); ok && !ip.IsUnspecified() {
			out = append(out, a)
		}
	}
	return out
}

func sourcesOf(f clusternet.Family, s *corev1.Service) (out []netip.Prefix) {
	for _, t := range s.Spec.LoadBalancerSourceRanges {
		if p, err := netip.ParsePrefix(strings.TrimSpace(t)); err == nil && p.Addr().BitLen() == f.Bits() {
			out = append(out, p.Masked())
		}
	}
	return out
}

func affinityOf(s *corev1.Service) time.Duration {
	if s.Spec.SessionAffinity != corev1.ServiceAffinityClientIP {
		return 0
	}
	seconds := corev1.DefaultClientIPServiceAffinitySeconds
	if c := s.Spec.SessionAffinityConfig; c != nil && c.ClientIP != nil && c.ClientIP.TimeoutSeconds != nil {
		seconds = *c.ClientIP.TimeoutSeconds
	}
	return time.Duration(seconds) * time.Second
}

// portName is a name for a port's chains that no other port has: a hash, and
// after it what people read, as long as the kernel allows.
func portName(s *corev1.Service, p corev1.ServicePort) string {
	const longest = 110 // of 127 bytes
	full := fmt.Sprintf("%s/%s/%s/%d", s.Namespace, s.Name, strings.ToLower(string(cmp.Or(p.Protocol, corev1.ProtocolTCP))), p.Port)
	sum := sha256.Sum256([]byte(full))
	name := hex.EncodeToString(sum[:6]) + "-" + full
	return name[:min(len(name), longest)]
}
