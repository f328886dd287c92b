package policyset

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// policy is a NetworkPolicy as the chains of one IP family.
type policy struct {
	family      clusternet.Family
	podSelector labels.Selector
	entry       [2]string // its chain for each direction in which it isolates
	chains      map[string][]Rule
	sets        map[string]query // the pod selectors and named ports that its rules use, by set name
}

func compile(np *networkingv1.NetworkPolicy, f clusternet.Family) *policy {
	p := &policy{family: f, podSelector: selector(&np.Spec.PodSelector), chains: map[string][]Rule{}, sets: map[string]query{}}
	if slices.Contains(np.Spec.PolicyTypes, networkingv1.PolicyTypeIngress) {
		var rules []Rule
		for _, r := range np.Spec.Ingress {
			rules = append(rules, p.allow(Ingress, np.Namespace, r.From, r.Ports)...)
		}
		p.entry[Ingress] = p.addChain("ingress/"+np.Namespace+"/"+np.Name, rules)
	}
	if slices.Contains(np.Spec.PolicyTypes, networkingv1.PolicyTypeEgress) {
		var rules []Rule
		for _, r := range np.Spec.Egress {
			rules = append(rules, p.allow(Egress, np.Namespace, r.To, r.Ports)...)
		}
		p.entry[Egress] = p.addChain("egress/"+np.Namespace+"/"+np.Name, rules)
	}
	return p
}

func (p *policy) addChain(what string, rules []Rule) string {
	name := hashedName(what, fmt.Sprint(rules))
	p.chains[name] = rules
	return name
}

func (p *policy) addSet(q query) string {
	name := q.name()
	p.sets[name] = q
	return name
}

// allow compiles one rule of a policy. An empty list of peers or ports matches all.
func (p *policy) allow(d Direction, namespace string, peers []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort) (rules []Rule) {
	jump := ""
	if len(ports) > 0 {
		jump = p.addPortsChain(ports)
	}
	if len(peers) == 0 {
		return []Rule{{Jump: jump}}
	}
	for _, peer := range peers {
		if peer.IPBlock != nil {
			for _, r := range ranges(peer.IPBlock, p.family) {
				rules = append(rules, Rule{Direction: d, Block: r, Jump: jump})
			}
			continue
		}
		q := query{namespaces: selector(peer.NamespaceSelector), pods: selector(peer.PodSelector)}
		if peer.NamespaceSelector == nil {
			q.namespace = namespace
		}
		rules = append(rules, Rule{Direction: d, Peers: p.addSet(q), Jump: jump})
		// The ingress proxies run on the hosts, but a peer can select them by namespace and labels as if they were pods.
		rules = append(rules, p.allowProxies(d, q, jump)...)
	}
	return rules
}

// addPortsChain adds a chain that accepts traffic to the given ports, and returns its name.
func (p *policy) addPortsChain(ports []networkingv1.NetworkPolicyPort) string {
	var rules []Rule
	for _, port := range ports {
		protocol := ptr.Deref(port.Protocol, corev1.ProtocolTCP)
		proto, known := ruleset.ProtoOf(protocol)
		r := Rule{Proto: proto}
		switch {
		case !known:
			continue
		case port.Port == nil: // all ports of the protocol
		case port.Port.Type == intstr.String:
			r.Named = p.addSet(query{namespaces: labels.Everything(), pods: labels.Everything(), port: port.Port.StrVal, protocol: protocol})
		default:
			r.Ports = [2]uint16{uint16(port.Port.IntVal), uint16(ptr.Deref(port.EndPort, port.Port.IntVal))}
		}
		rules = append(rules, r)
	}
	return p.addChain("ports", rules)
}

// selector compiles s. A nil selector matches everything, and an invalid one matches nothing.
func selector(s *metav1.LabelSelector) labels.Selector {
	compiled, err := metav1.LabelSelectorAsSelector(cmp.Or(s, &metav1.LabelSelector{}))
	if err != nil {
		return labels.Nothing()
	}
	return compiled
}

// ranges returns the addresses of a block without its exceptions, and none if it is of another family.
func ranges(b *networkingv1.IPBlock, f clusternet.Family) (all []Range) {
	rest, ok := rangeOf(b.CIDR, f)
	if !ok {
		return nil
	}
	var holes []Range
	for _, text := range b.Except {
		hole, ok := rangeOf(text, f)
		if !ok {
			return nil // an invalid exception must not allow what it was meant to exclude
		}
		holes = append(holes, hole)
	}
	slices.SortFunc(holes, func(a, b Range) int { return a.First.Compare(b.First) })
	for _, hole := range holes {
		if rest.First.Less(hole.First) {
			all = append(all, Range{rest.First, hole.First.Prev()})
		}
		if !hole.Last.Less(rest.Last) {
			return all
		}
		if !hole.Last.Less(rest.First) {
			rest.First = hole.Last.Next()
		}
	}
	return append(all, rest)
}

func rangeOf(cidr string, f clusternet.Family) (Range, bool) {
	p, err := netip.ParsePrefix(cidr)
	if err != nil || p.Addr().BitLen() != f.Bits() {
		return Range{}, false
	}
	last := p.Addr().AsSlice()
	for bit := p.Bits(); bit < f.Bits(); bit++ { // set all host bits
		last[bit/8] |= 0x80 >> (bit % 8)
	}
	end, _ := netip.AddrFromSlice(last)
	return Range{p.Masked().Addr(), end}, true
}
