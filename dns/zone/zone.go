// Package zone computes the cluster's DNS records from Services and EndpointSlices. It
// follows the Kubernetes DNS specification (github.com/kubernetes/dns,
// docs/specification.md, version 1.1.0). In cases that the specification does not
// cover, it responds like CoreDNS with "pods insecure".
//
// A [Zone] is immutable. Edit creates the next version, which shares unchanged data
// with the previous one. The package does no I/O.
package zone

import (
	"bytes"
	"net/netip"
	"slices"
	"strings"

	iradix "github.com/hashicorp/go-immutable-radix/v2"
	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/dns/custom"
)

const (
	// TTL of all answers, and how long one may remember that there is none; seconds.
	TTL = 5
	// version of the specification.
	version = "1.1.0"
	// aliasesMax is how many aliases are followed from one name.
	aliasesMax = 8
)

// Options of a zone, which stay.
type Options struct {
	Domain string         // of the cluster: cluster.local
	Server netip.Addr     // that answers for it
	Own    []netip.Prefix // addresses that nobody else can name: of pods and services
}

// Zone is all names of a cluster at one moment. Its methods may be called at
// the same time.
type Zone struct {
	options    Options
	apex       string // cluster.local.
	serial     uint32
	namespaces *iradix.Tree[struct{}]
	services   *iradix.Tree[*service]                   // <namespace>/<service>
	slices     *iradix.Tree[*discoveryv1.EndpointSlice] // <namespace>/<slice>
	reverse    *iradix.Tree[owner]                      // see reverseKey
	custom     custom.Records
}

// New returns a zone without services.
func New(o Options) *Zone {
	return &Zone{
		options:    o,
		apex:       dns.CanonicalName(o.Domain),
		namespaces: iradix.New[struct{}](),
		services:   iradix.New[*service](),
		slices:     iradix.New[*discoveryv1.EndpointSlice](),
		reverse:    iradix.New[owner](),
	}
}

// Answer is what is to be said of a name.
type Answer struct {
	Rcode             int
	Answer, Ns, Extra []dns.RR // shared: never change them
	// Alias is a name outside of the zone that the last record of Answer leads
	// to: whoever asked wants to know about it as well.
	Alias string
}

// Lookup answers a question of class IN; false if the name is not the zone's.
func (z *Zone) Lookup(name string, qtype uint16) (Answer, bool) {
	canonical := dns.CanonicalName(name)
	n, ok := z.node(canonical)
	if !ok {
		return Answer{}, false
	}
	a := z.follow(n, canonical, qtype)
	if name != canonical && len(a.Answer) > 0 {
		a.Answer = as(name, canonical, a.Answer)
	}
	return a, true
}

// follow answers, through as many aliases as lead to names of the zone.
func (z *Zone) follow(n node, name string, qtype uint16) Answer {
	var a Answer
	seen := []string{name}
	for n.alias != nil && qtype != dns.TypeCNAME && qtype != dns.TypeANY {
		a.Answer = append(a.Answer, n.alias)
		target := n.alias.Target
		if slices.Contains(seen, target) || len(seen) > aliasesMax {
			return Answer{Rcode: dns.RcodeServerFailure}
		}
		seen = append(seen, target)
		next, own := z.node(target)
		if !own {
			a.Alias = target
			return a
		}
		n = next
	}
	found := n.records(qtype)
	switch {
	case len(found) > 0:
		if a.Answer == nil {
			a.Answer = found
		} else {
			a.Answer = append(a.Answer, found...)
		}
		if qtype == dns.TypeSRV {
			a.Extra = n.targets
		}
	case n.exists:
		a.Ns = []dns.RR{z.soa(n.apex)}
	default:
		a.Rcode, a.Ns = dns.RcodeNameError, []dns.RR{z.soa(n.apex)}
	}
	return a
}

// as is records with their owner written as it was asked for.
func as(name, canonical string, records []dns.RR) []dns.RR {
	out := slices.Clone(records)
	for i, r := range out {
		if r.Header().Name == canonical {
			out[i] = dns.Copy(r)
			out[i].Header().Name = dns.Fqdn(name)
		}
	}
	return out
}

// node is what there is at one name.
type node struct {
	apex    string // of the zone that it is in
	exists  bool   // it, or something below it
	alias   *dns.CNAME
	set     []dns.RR // all else
	targets []dns.RR // addresses of what SRV records name
}

func (n node) records(qtype uint16) []dns.RR {
	if n.alias != nil && (qtype == dns.TypeANY || qtype == dns.TypeCNAME) {
		return []dns.RR{n.alias}
	}
	if qtype == dns.TypeANY {
		return n.set
	}
	is := func(r dns.RR) bool { return r.Header().Rrtype == qtype }
	from := slices.IndexFunc(n.set, is) // records of a type stand together
	if from < 0 {
		return nil
	}
	to := from
	for to < len(n.set) && is(n.set[to]) {
		to++
	}
	return n.set[from:to:to]
}

// node finds a canonical name; false if it is not the zone's.
func (z *Zone) node(name string) (node, bool) {
	path, below := strings.CutSuffix(name, z.apex)
	if !below || path != "" && path[len(path)-1] != '.' {
		return z.outside(name)
	}
	if path == "" {
		return node{apex: z.apex, exists: true, set: []dns.RR{z.soa(z.apex), &dns.NS{Hdr: header(z.apex, dns.TypeNS), Ns: z.server()}}}, true
	}
	n := z.below(path[:len(path)-1], name)
	n.apex = z.apex
	return n, true
}

// below finds what stands at a path below the apex.
func (z *Zone) below(path, name string) node {
	rest, top := cut(path)
	switch top {
	case "dns-version":
		if rest == "" {
			return node{exists: true, set: []dns.RR{&dns.TXT{Hdr: header(name, dns.TypeTXT), Txt: []string{version}}}}
		}
	case "dns":
		switch rest {
		case "":
			return node{exists: true}
		case "ns":
			return node{exists: true, set: []dns.RR{address(name, z.options.Server)}}
		}
	case "pod", "svc":
		if rest == "" {
			return node{exists: true}
		}
		rest, namespace := cut(rest)
		_, exists := z.namespaces.Get([]byte(namespace))
		switch {
		case rest == "":
			return node{exists: exists}
		case top == "pod":
			return podNode(rest, name, exists)
		}
		rest, service := cut(rest)
		if s, ok := z.services.Get(key(namespace, service)); ok {
			return s.node(rest)
		}
	}
	return node{}
}

// cut takes the last label off a path. Names that have a dot within a label
// are written with a backslash, which no name of ours contains.
func cut(path string) (rest, last string) {
	if i := strings.LastIndexByte(path, '.'); i >= 0 {
		return path[:i], path[i+1:]
	}
	return "", path
}

// podNode is the address that a name says itself: 10-244-0-7. Whether a pod
// has it is not looked at.
func podNode(label, name string, exists bool) node {
	if !exists || strings.Contains(label, ".") { // more than one
		return node{}
	}
	separator := ":"
	if strings.Count(label, "-") == 3 && !strings.Contains(label, "--") {
		separator = "."
	}
	a, err := netip.ParseAddr(strings.ReplaceAll(label, "-", separator))
	if err != nil || a.Zone() != "" {
		return node{}
	}
	return node{exists: true, set: []dns.RR{address(name, a)}}
}

func header(name string, rrtype uint16) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: rrtype, Class: dns.ClassINET, Ttl: TTL}
}

// address is the A or AAAA record of an address.
func address(name string, a netip.Addr) dns.RR {
	a = a.Unmap()
	if a.Is4() {
		return &dns.A{Hdr: header(name, dns.TypeA), A: a.AsSlice()}
	}
	return &dns.AAAA{Hdr: header(name, dns.TypeAAAA), AAAA: a.AsSlice()}
}

func (z *Zone) server() string { return "ns.dns." + z.apex }

// soa is what says how long one may remember that there is nothing.
func (z *Zone) soa(apex string) dns.RR {
	return &dns.SOA{
		Hdr: header(apex, dns.TypeSOA), Ns: z.server(), Mbox: "hostmaster." + z.apex,
		Serial: z.serial, Refresh: 7200, Retry: 1800, Expire: 86400, Minttl: TTL,
	}
}

func key(namespace, name string) []byte { return []byte(namespace + "/" + name) }

// owner is who has an address: a service, or an endpoint of one.
type owner struct {
	service []byte                     // its key
	slice   *discoveryv1.EndpointSlice // nil: the service itself
	at      int                        // in slice
}

// reverseKey sorts owners by address, then services before endpoints.
func reverseKey(a netip.Addr, o owner) []byte {
	b := a.As16()
	var slice string
	if o.slice != nil {
		slice = o.slice.Name
	}
	k := bytes.Join([][]byte{b[:], []byte(slice), o.service}, []byte{0})
	return append(k, 0, byte(o.at>>8), byte(o.at))
}

// reverseNode finds a name that stands for an address. Of those that nobody
// has, only Own are the zone's.
func (z *Zone) reverseNode(name string) (node, bool) {
	a, bits, ok := parseReverse(name)
	if !ok {
		return node{}, false
	}
	n := node{exists: bits < a.BitLen()}
	if !n.exists {
		n.set = z.names(a, name)
		n.exists = len(n.set) > 0
	}
	for _, p := range z.options.Own {
		if bits >= p.Bits() && p.Contains(a) {
			n.apex = reverseApex(a, p.Bits())
			return n, true
		}
	}
	n.apex = reverseApex(a, bits) // of an address that others have names for as well
	return n, len(n.set) > 0
}

// names are the PTR records of an address: of the services that have it, else
// of the endpoints.
func (z *Zone) names(a netip.Addr, name string) (found []dns.RR) {
	b := a.As16()
	var targets []string
	services := false
	z.reverse.Root().WalkPrefix(append(b[:], 0), func(_ []byte, o owner) bool {
		s, ok := z.services.Get(o.service)
		if !ok || !s.exists() || services && o.slice != nil {
			return false
		}
		target := s.apex
		switch {
		case o.slice == nil:
			services = true
		case !s.ready(o.slice.Endpoints[o.at]):
			return false
		default:
			target = label(o.slice.Endpoints[o.at], a) + "." + s.apex
		}
		if !slices.Contains(targets, target) {
			targets = append(targets, target)
		}
		return false
	})
	for _, target := range targets {
		found = append(found, &dns.PTR{Hdr: header(name, dns.TypePTR), Ptr: target})
	}
	return found
}

const (
	reverse4 = ".in-addr.arpa."
	reverse6 = ".ip6.arpa."
)

// parseReverse reads a name that stands for the bits that an address begins with.
func parseReverse(name string) (a netip.Addr, bits int, ok bool) {
	if rest, is4 := strings.CutSuffix(name, reverse4); is4 {
		octets := strings.Split(rest, ".")
		if len(octets) > 4 {
			return a, 0, false
		}
		slices.Reverse(octets)
		text := strings.Join(octets, ".") + strings.Repeat(".0", 4-len(octets))
		a, err := netip.ParseAddr(text)
		return a, 8 * len(octets), err == nil && a.Is4()
	}
	rest, is6 := strings.CutSuffix(name, reverse6)
	if !is6 {
		return a, 0, false
	}
	nibbles := strings.Split(rest, ".")
	if len(nibbles) > 32 || slices.ContainsFunc(nibbles, func(n string) bool { return len(n) != 1 }) {
		return a, 0, false
	}
	slices.Reverse(nibbles)
	digits := strings.Join(nibbles, "") + strings.Repeat("0", 32-len(nibbles))
	var groups []string
	for group := range slices.Chunk([]byte(digits), 4) {
		groups = append(groups, string(group))
	}
	a, err := netip.ParseAddr(strings.Join(groups, ":"))
	return a, 4 * len(nibbles), err == nil && !a.Is4In6()
}

// reverseApex names the zone of the addresses that begin with some bits of a:
// in whole labels, rounded up, and at least one less than a itself has.
func reverseApex(a netip.Addr, bits int) string {
	full, _ := dns.ReverseAddr(a.String()) // of an address there is always one
	each := 8
	if a.Is6() {
		each = 4
	}
	labels := min(max((bits+each-1)/each, 1), a.BitLen()/each-1)
	offsets := dns.Split(full)
	return full[offsets[a.BitLen()/each-labels]:]
}

// Edit makes the next zone out of changes. What it is given it keeps and never
// changes.
type Edit struct {
	from       *Zone
	namespaces *iradix.Txn[struct{}]
	services   *iradix.Txn[*service]
	slices     *iradix.Txn[*discoveryv1.EndpointSlice]
	reverse    *iradix.Txn[owner]
}

// Edit begins one.
func (z *Zone) Edit() *Edit {
	return &Edit{from: z, namespaces: z.namespaces.Txn(), services: z.services.Txn(), slices: z.slices.Txn(), reverse: z.reverse.Txn()}
}

// Done is the zone after the edit, as of a version that grows.
func (e *Edit) Done(version uint64) *Zone {
	next := *e.from
	next.serial = uint32(version)
	next.namespaces, next.services, next.slices, next.reverse = e.namespaces.Commit(), e.services.Commit(), e.slices.Commit(), e.reverse.Commit()
	return &next
}

// Namespace takes one that exists.
func (e *Edit) Namespace(name string) { e.namespaces.Insert([]byte(name), struct{}{}) }

// NoNamespace takes one that does not.
func (e *Edit) NoNamespace(name string) { e.namespaces.Delete([]byte(name)) }

// Service takes one as it now stands.
func (e *Edit) Service(o *corev1.Service) { e.setService(key(o.Namespace, o.Name), o) }

// NoService takes one that does not exist any more.
func (e *Edit) NoService(namespace, name string) { e.setService(key(namespace, name), nil) }

func (e *Edit) setService(k []byte, o *corev1.Service) {
	old, ok := e.services.Get(k)
	if !ok {
		if o == nil {
			return
		}
		old = &service{}
	}
	self := owner{service: k}
	for _, a := range clusterIPs(old.object) {
		e.reverse.Delete(reverseKey(a, self))
	}
	for _, a := range clusterIPs(o) {
		e.reverse.Insert(reverseKey(a, self), self)
	}
	e.put(k, o, old.slices)
}

// put sets a service; what has neither object nor slices is none.
func (e *Edit) put(k []byte, o *corev1.Service, all []*discoveryv1.EndpointSlice) {
	if o == nil && len(all) == 0 {
		e.services.Delete(k)
		return
	}
	namespace, name, _ := strings.Cut(string(k), "/")
	e.services.Insert(k, newService(name+"."+namespace+".svc."+e.from.apex, o, all))
}

// Slice takes one as it now stands.
func (e *Edit) Slice(o *discoveryv1.EndpointSlice) { e.setSlice(key(o.Namespace, o.Name), o) }

// NoSlice takes one that does not exist any more.
func (e *Edit) NoSlice(namespace, name string) { e.setSlice(key(namespace, name), nil) }

func (e *Edit) setSlice(k []byte, o *discoveryv1.EndpointSlice) {
	if old, ok := e.slices.Get(k); ok {
		e.detach(old)
		e.slices.Delete(k)
	}
	if o != nil && o.Labels[discoveryv1.LabelServiceName] != "" {
		e.attach(o)
		e.slices.Insert(k, o)
	}
}

func ofService(o *discoveryv1.EndpointSlice) []byte {
	return key(o.Namespace, o.Labels[discoveryv1.LabelServiceName])
}

func byName(a, b *discoveryv1.EndpointSlice) int { return strings.Compare(a.Name, b.Name) }

func (e *Edit) attach(o *discoveryv1.EndpointSlice) {
	k := ofService(o)
	s, ok := e.services.Get(k)
	if !ok {
		s = &service{}
	}
	at, _ := slices.BinarySearchFunc(s.slices, o, byName)
	e.put(k, s.object, slices.Insert(slices.Clone(s.slices), at, o))
	eachOwner(k, o, func(a netip.Addr, who owner) { e.reverse.Insert(reverseKey(a, who), who) })
}

func (e *Edit) detach(o *discoveryv1.EndpointSlice) {
	k := ofService(o)
	s, _ := e.services.Get(k) // what has a slice is there
	at, _ := slices.BinarySearchFunc(s.slices, o, byName)
	e.put(k, s.object, slices.Delete(slices.Clone(s.slices), at, at+1))
	eachOwner(k, o, func(a netip.Addr, who owner) { e.reverse.Delete(reverseKey(a, who)) })
}

// eachOwner goes through the addresses of a slice.
func eachOwner(service []byte, o *discoveryv1.EndpointSlice, visit func(netip.Addr, owner)) {
	for i, endpoint := range o.Endpoints {
		for _, text := range endpoint.Addresses {
			if a, err := netip.ParseAddr(text); err == nil { // else a slice of names
				visit(a, owner{service: service, slice: o, at: i})
			}
		}
	}
}
