package ruleset

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/dockercompat"
)

// Service is the forwarding configuration of a Kubernetes Service.
type Service struct {
	Since time.Time // the creation time; the older Service wins a conflict over a frontend
	Ports []Port
	Check HealthCheck
}

// HealthCheck is the state that a Service's health check reports to load balancers.
type HealthCheck struct {
	Port  uint16 // the healthCheckNodePort, or 0
	Local int    // the number of ready endpoints on this node
}

// Port is one port of a Service.
type Port struct {
	Name     string // the name of its chains, without their prefixes
	Proto    uint8
	Fronts   []Front
	Any      []Endpoint     // the endpoints for the traffic policy Cluster, sorted
	Local    []Endpoint     // the endpoints for the traffic policy Local
	Affinity time.Duration  // the session affinity timeout; 0: no affinity
	Sources  []netip.Prefix // loadBalancerSourceRanges
	Holds    bool           // without endpoints, new connections wait: see [Service.Hold]
	// UnlessLocal are the external IPs that are forwarded only while the node itself does not have them.
	UnlessLocal []Addr

	allPorts     bool // it stands for every port and protocol: see allports.go
	prefersLocal bool // see [Port.preferLocalEndpoints]
}

// Endpoint is a backend of a port.
type Endpoint struct {
	Backend
	Local bool // it runs on this node
	// Self is set if a client on this node can be the backend itself (hairpin traffic): the endpoint is local,
	// or has no node name.
	Self bool
	// Pod is the endpoint's pod, if any. Leaving is set if the endpoint is terminating.
	Pod     types.UID
	Leaving bool
}

// Front is a frontend: an address and port at which clients reach a Service port.
type Front struct {
	Addr Addr // zero: any address of the node
	Port uint16
	Way  Way
}

// Way is how the connections to a frontend are forwarded.
type Way uint8

// The values follow from a Service's traffic policies and source ranges.
const (
	Inside        Way = iota // internalTrafficPolicy: Cluster
	InsideLocal              // internalTrafficPolicy: Local
	Outside                  // externalTrafficPolicy: Cluster; masqueraded
	OutsideLocal             // externalTrafficPolicy: Local; keeps the source, but pods and the host reach any endpoint
	Balanced                 // Outside, limited to loadBalancerSourceRanges
	BalancedLocal            // OutsideLocal, limited to loadBalancerSourceRanges
)

// key returns the frontend's key in the Services or NodePorts map.
func (f Front) key(proto uint8) Key {
	if f.Addr == (Addr{}) {
		return Key{Map: NodePorts, Proto: proto, Port: f.Port}
	}
	return Key{Map: Services, Addr: f.Addr, Proto: proto, Port: f.Port}
}

// The labels of the Services and EndpointSlices that the proxy ignores.
const (
	proxyNameLabel = "service.kubernetes.io/service-proxy-name"
	headlessLabel  = corev1.IsHeadlessService
)

// Compute is [ComputeFor] for IPv4.
func Compute(s *corev1.Service, endpointSlices []*discoveryv1.EndpointSlice, node, zone string) Service {
	return ComputeFor(clusternet.IPv4, s, endpointSlices, node, zone)
}

// ComputeFor turns a Service and its EndpointSlices into what it needs in one family's table, on a
// node in a zone. A Service without a cluster IP of the family, such as a headless one, needs nothing.
func ComputeFor(f clusternet.Family, s *corev1.Service, endpointSlices []*discoveryv1.EndpointSlice, node, zone string) Service {
	out := Service{Since: s.CreationTimestamp.Time}
	if _, otherProxy := s.Labels[proxyNameLabel]; otherProxy || s.Spec.Type == corev1.ServiceTypeExternalName {
		return out
	}
	ips := clusterIPs(f, s)
	if len(ips) == 0 {
		return out
	}
	candidatesOf := func(port corev1.ServicePort) candidates {
		return candidates{slices: endpointSlices, family: f, port: port, node: node, zone: zone}
	}
	if dockercompat.ForwardsAllPorts(s) && len(s.Spec.Ports) > 0 { // one port suffices to find the pods
		out.Ports = []Port{allPortsOf(s, ips, candidatesOf(s.Spec.Ports[0]))}
		return out
	}
	affinity := affinityOf(s)
	hasSourceRanges := len(s.Spec.LoadBalancerSourceRanges) > 0 // without a range of this family, no client of it is allowed
	insideLocal := s.Spec.InternalTrafficPolicy != nil && *s.Spec.InternalTrafficPolicy == corev1.ServiceInternalTrafficPolicyLocal
	outsideLocal := s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
	for _, sp := range s.Spec.Ports {
		proto, ok := ProtoOf(sp.Protocol)
		if !ok {
			continue
		}
		p := Port{Name: portName(s, sp), Proto: proto, Affinity: affinity}
		p.addFronts(ips, sp.Port, byTrafficPolicy(insideLocal, InsideLocal, Inside))
		p.addFronts(addrs(f, s.Spec.ExternalIPs), sp.Port, byTrafficPolicy(outsideLocal, OutsideLocal, Outside))
		balanced := byTrafficPolicy(outsideLocal, OutsideLocal, Outside)
		if hasSourceRanges {
			balanced = byTrafficPolicy(outsideLocal, BalancedLocal, Balanced)
			p.Sources = sourcesOf(f, s)
		}
		p.addFronts(ingressIPs(f, s, sp), sp.Port, balanced)
		if sp.NodePort != 0 {
			var anyNodeAddress Addr
			p.addFronts([]Addr{anyNodeAddress}, sp.NodePort, byTrafficPolicy(outsideLocal, OutsideLocal, Outside))
		}
		all := candidatesOf(sp)
		if dockercompat.FallsBackToUnready(s) {
			all.ignoresReadiness = !all.contains(isReady) && !all.contains(isDraining) // the last resort
		}
		p.Any = all.nearest()
		if insideLocal || outsideLocal {
			p.Local = all.local()
		}
		if dockercompat.KeepsClientAddress(s) && !outsideLocal {
			p.preferLocalEndpoints()
		}
		out.Ports = append(out.Ports, p)
		out.Check.Port = uint16(s.Spec.HealthCheckNodePort)
		if out.Check.Port != 0 && slices.ContainsFunc(p.Local, func(e Endpoint) bool { return !e.Leaving }) {
			out.Check.Local = max(out.Check.Local, len(p.Local))
		}
	}
	return out
}

func byTrafficPolicy(local bool, ifLocal, ifCluster Way) Way {
	if local {
		return ifLocal
	}
	return ifCluster
}

// addFronts adds a frontend for each address. An existing frontend keeps its Way.
func (p *Port) addFronts(at []Addr, port int32, way Way) {
	for _, a := range at {
		f := Front{a, uint16(port), way}
		if !slices.ContainsFunc(p.Fronts, func(o Front) bool { return o.Addr == f.Addr && o.Port == f.Port }) {
			p.Fronts = append(p.Fronts, f)
		}
	}
}

// ProtoOf returns the IP protocol number of p, or false if p is unknown.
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

// ingressIPs returns the load balancer IPs that serve port p. An entry without a port list serves all
// ports.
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
		ip := f.First(t) // invalid unless t is an address of the family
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

// portName returns the unique name of a port's chains: a hash and a readable suffix, truncated to fit the
// kernel's limit.
func portName(s *corev1.Service, p corev1.ServicePort) string {
	const longest = 110 // of 127 bytes
	full := fmt.Sprintf("%s/%s/%s/%d", s.Namespace, s.Name, strings.ToLower(string(cmp.Or(p.Protocol, corev1.ProtocolTCP))), p.Port)
	sum := sha256.Sum256([]byte(full))
	name := hex.EncodeToString(sum[:6]) + "-" + full
	return name[:min(len(name), longest)]
}
