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

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/dns/custom"
)

const (
	// TTL is the time to live of all records and negative responses, in seconds.
	TTL = 5
	// version is the version of the Kubernetes DNS specification.
	version = "1.1.0"
	// maxAliases limits the length of a CNAME chain.
	maxAliases = 8
)

// Options are the settings that all versions of a zone share.
type Options struct {
	Domain string         // the cluster domain, such as cluster.local
	Server netip.Addr     // the cluster DNS address
	Own    []netip.Prefix // the pod and Service ranges, whose reverse lookups are never forwarded
	// OtherProxy means that another program forwards the traffic of Services, and only on their listed ports.
	OtherProxy bool
}

// Zone is a snapshot of the cluster's DNS records. It is safe for concurrent use.
type Zone struct {
	options Options
	apex    string // cluster.local.
	serial  uint32
	trees   any // a *trees
	custom  custom.Records
}

// New returns an empty zone.
func New(o Options) *Zone {
	return &Zone{
		options: o,
		apex:    dns.CanonicalName(o.Domain),
		trees:   newTrees(),
	}
}

// Answer is the result of a lookup.
type Answer struct {
	Rcode             int
	Answer, Ns, Extra []dns.RR // shared with the zone; must not be modified
	// Alias is set if Answer ends with a CNAME whose target is outside the zone. The caller must resolve
	// that target too.
	Alias string
	// Pending means that the name is one of a Service with aliases, which has no address yet.
	Pending bool
}

// Lookup answers a query of class IN. It returns false if the name is outside the zone.
func (z *Zone) Lookup(name string, qtype uint16) (Answer, bool) {
	canonical := dns.CanonicalName(name)
	n, ok := z.find(canonical)
	if !ok {
		return Answer{}, false
	}
	a := z.followAliases(n, canonical, qtype)
	if name != canonical && len(a.Answer) > 0 {
		a.Answer = withQueryCase(name, canonical, a.Answer)
	}
	return a, true
}

// followAliases builds the answer for n, following CNAMEs while their targets are in the zone.
func (z *Zone) followAliases(n nameRecords, name string, qtype uint16) Answer {
	var answer Answer
	seen := []string{name}
	for n.alias != nil && qtype != dns.TypeCNAME && qtype != dns.TypeANY {
		answer.Answer = append(answer.Answer, n.alias)
		target := n.alias.Target
		if slices.Contains(seen, target) || len(seen) > maxAliases {
			return Answer{Rcode: dns.RcodeServerFailure}
		}
		seen = append(seen, target)
		next, inZone := z.find(target)
		if !inZone {
			answer.Alias = target
			return answer
		}
		n = next
	}
	found := n.records(qtype)
	switch {
	case len(found) > 0:
		if answer.Answer == nil {
			answer.Answer = found
		} else {
			answer.Answer = append(answer.Answer, found...)
		}
		if qtype == dns.TypeSRV {
			answer.Extra = n.targets
		}
	case n.pending: // without a SOA record, clients do not cache the response
		answer.Rcode, answer.Pending = dns.RcodeNameError, true
	case n.exists:
		answer.Ns = []dns.RR{z.soa(n.apex)}
	default:
		answer.Rcode, answer.Ns = dns.RcodeNameError, []dns.RR{z.soa(n.apex)}
	}
	return answer
}

// withQueryCase returns records with the owner name spelled as in the query.
func withQueryCase(name, canonical string, records []dns.RR) []dns.RR {
	out := slices.Clone(records)
	for i, r := range out {
		if r.Header().Name == canonical {
			out[i] = dns.Copy(r)
			out[i].Header().Name = dns.Fqdn(name)
		}
	}
	return out
}

// nameRecords holds the records of one name.
type nameRecords struct {
	apex    string // the owner name of the SOA record in negative responses
	exists  bool   // the name has records or subdomains
	pending bool   // see [Answer.Pending]
	alias   *dns.CNAME
	rrs     []dns.RR // all other records, grouped by type
	targets []dns.RR // the address records of the SRV targets
}

// records returns the records that answer a query of type qtype.
func (n nameRecords) records(qtype uint16) []dns.RR {
	if n.alias != nil && (qtype == dns.TypeANY || qtype == dns.TypeCNAME) {
		return []dns.RR{n.alias}
	}
	if qtype == dns.TypeANY {
		return n.rrs
	}
	hasType := func(r dns.RR) bool { return r.Header().Rrtype == qtype }
	from := slices.IndexFunc(n.rrs, hasType) // rrs is grouped by type
	if from < 0 {
		return nil
	}
	to := from
	for to < len(n.rrs) && hasType(n.rrs[to]) {
		to++
	}
	return n.rrs[from:to:to]
}

// find looks up a canonical name. It returns false if the name is outside the zone.
func (z *Zone) find(name string) (nameRecords, bool) {
	path, below := strings.CutSuffix(name, z.apex)
	splitsLabel := path != "" && path[len(path)-1] != '.' // as in mycluster.local.
	if !below || splitsLabel {
		return z.lookupOutsideDomain(name)
	}
	if path == "" {
		return nameRecords{apex: z.apex, exists: true, rrs: []dns.RR{z.soa(z.apex), &dns.NS{Hdr: header(z.apex, dns.TypeNS), Ns: z.server()}}}, true
	}
	n := z.lookupInDomain(path[:len(path)-1], name)
	n.apex = z.apex
	return n, true
}

// lookupInDomain looks up name, whose labels before the cluster domain are path.
func (z *Zone) lookupInDomain(path, name string) nameRecords {
	rest, top := cutLastLabel(path)
	switch top {
	case "dns-version":
		if rest == "" {
			return nameRecords{exists: true, rrs: []dns.RR{&dns.TXT{Hdr: header(name, dns.TypeTXT), Txt: []string{version}}}}
		}
	case "dns":
		switch rest {
		case "":
			return nameRecords{exists: true}
		case "ns":
			return nameRecords{exists: true, rrs: []dns.RR{addressRecord(name, z.options.Server)}}
		}
	case "pod", "svc":
		if rest == "" {
			return nameRecords{exists: true}
		}
		rest, namespace := cutLastLabel(rest)
		_, exists := treesOf(z).namespaces.Get([]byte(namespace))
		switch {
		case rest == "":
			return nameRecords{exists: exists}
		case top == "pod":
			return podRecords(rest, name, exists)
		}
		return z.lookupInNamespace(namespace, rest, name)
	}
	return nameRecords{}
}

// cutLastLabel splits off the last label of path. An escaped dot needs no special handling, because
// its backslash matches no name in the zone.
func cutLastLabel(path string) (rest, last string) {
	if i := strings.LastIndexByte(path, '.'); i >= 0 {
		return path[:i], path[i+1:]
	}
	return "", path
}

// podRecords returns the address that a label such as 10-244-0-7 encodes. It does not check that a pod
// has this address.
func podRecords(label, name string, exists bool) nameRecords {
	if !exists || strings.Contains(label, ".") { // more than one label
		return nameRecords{}
	}
	separator := ":"
	if strings.Count(label, "-") == 3 && !strings.Contains(label, "--") { // IPv4; "--" stands for IPv6's "::"
		separator = "."
	}
	a, err := netip.ParseAddr(strings.ReplaceAll(label, "-", separator))
	if err != nil || a.Zone() != "" {
		return nameRecords{}
	}
	return nameRecords{exists: true, rrs: []dns.RR{addressRecord(name, a)}}
}

func header(name string, rrtype uint16) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: rrtype, Class: dns.ClassINET, Ttl: TTL}
}

// addressRecord returns an A or AAAA record.
func addressRecord(name string, a netip.Addr) dns.RR {
	a = a.Unmap()
	if a.Is4() {
		return &dns.A{Hdr: header(name, dns.TypeA), A: a.AsSlice()}
	}
	return &dns.AAAA{Hdr: header(name, dns.TypeAAAA), AAAA: a.AsSlice()}
}

func (z *Zone) server() string { return "ns.dns." + z.apex }

// soa returns the SOA record, which sets the TTL of negative responses.
func (z *Zone) soa(apex string) dns.RR {
	return &dns.SOA{
		Hdr: header(apex, dns.TypeSOA), Ns: z.server(), Mbox: "hostmaster." + z.apex,
		Serial: z.serial, Refresh: 7200, Retry: 1800, Expire: 86400, Minttl: TTL,
	}
}

func key(namespace, name string) []byte { return []byte(namespace + "/" + name) }

// owner is the Service or endpoint that has an address.
type owner struct {
	service []byte                     // the key in trees.services
	slice   *discoveryv1.EndpointSlice // nil for a cluster IP
	index   int                        // the index in slice.Endpoints
}

// reverseKey sorts owners by address, then services before endpoints.
func reverseKey(a netip.Addr, o owner) []byte {
	b := a.As16()
	var slice string
	if o.slice != nil {
		slice = o.slice.Name
	}
	k := bytes.Join([][]byte{b[:], []byte(slice), o.service}, []byte{0})
	return append(k, 0, byte(o.index>>8), byte(o.index))
}

// lookupReverse looks up a reverse name. An unused address belongs to the zone only if it is in
// Options.Own.
func (z *Zone) lookupReverse(name string) (nameRecords, bool) {
	a, bits, ok := parseReverse(name)
	if !ok {
		return nameRecords{}, false
	}
	n := nameRecords{exists: bits < a.BitLen()} // a partial address has subdomains, but no records
	if !n.exists {
		n.rrs = z.ptrRecords(a, name)
		n.exists = len(n.rrs) > 0
	}
	for _, p := range z.options.Own {
		if bits >= p.Bits() && p.Contains(a) {
			n.apex = reverseApex(a, p.Bits())
			return n, true
		}
	}
	n.apex = reverseApex(a, bits) // outside the cluster's ranges, so other servers have names for it too
	return n, len(n.rrs) > 0
}

// ptrRecords returns the PTR records of the Services that have an address, or else of its endpoints.
func (z *Zone) ptrRecords(a netip.Addr, name string) (found []dns.RR) {
	b := a.As16()
	var targets []string
	isClusterIP := false
	// Services come before endpoints (see reverseKey). Returning false continues the walk.
	treesOf(z).reverse.Root().WalkPrefix(append(b[:], 0), func(_ []byte, o owner) bool {
		s, ok := treesOf(z).services.Get(o.service)
		hiddenByService := isClusterIP && o.slice != nil
		if !ok || !s.hasSubdomains() || hiddenByService {
			return false
		}
		target := s.apex
		switch {
		case o.slice == nil:
			isClusterIP = true
		case !s.ready(o.slice.Endpoints[o.index]), s.forwardsAllPorts(): // the headless Service names such a pod
			return false
		default:
			target = endpointLabel(o.slice.Endpoints[o.index], a) + "." + s.apex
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

// parseReverse returns the address prefix that a full or partial reverse name encodes.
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

// reverseApex returns the reverse zone of the prefix a/bits. The length is rounded up to whole
// labels, but stays at least one label short of a full address.
func reverseApex(a netip.Addr, bits int) string {
	full, _ := dns.ReverseAddr(a.String()) // cannot fail for a valid address
	bitsPerLabel := 8
	if a.Is6() {
		bitsPerLabel = 4
	}
	addressLabels := a.BitLen() / bitsPerLabel
	prefixLabels := (bits + bitsPerLabel - 1) / bitsPerLabel
	keptLabels := min(max(prefixLabels, 1), addressLabels-1)
	// A reverse name starts with the least significant labels, so drop those.
	labelOffsets := dns.Split(full)
	return full[labelOffsets[addressLabels-keptLabels]:]
}

// Edit collects the changes for the next version of a zone. It retains the objects that it receives,
// and does not modify them.
type Edit struct {
	from *Zone
	txns any // a *txns
}

// Edit starts a new version of z.
func (z *Zone) Edit() *Edit {
	return &Edit{from: z, txns: treesOf(z).begin()}
}

// Done returns the edited zone. version becomes its serial number and must increase.
func (e *Edit) Done(version uint64) *Zone {
	next := *e.from
	next.serial = uint32(version)
	next.trees = txnsOf(e).commit()
	return &next
}

// Namespace adds a namespace.
func (e *Edit) Namespace(name string) { txnsOf(e).namespaces.Insert([]byte(name), struct{}{}) }

// NoNamespace removes a namespace.
func (e *Edit) NoNamespace(name string) { txnsOf(e).namespaces.Delete([]byte(name)) }

// Service adds or updates a Service.
func (e *Edit) Service(o *corev1.Service) { e.setService(key(o.Namespace, o.Name), o) }

// NoService removes a Service.
func (e *Edit) NoService(namespace, name string) { e.setService(key(namespace, name), nil) }

func (e *Edit) setService(k []byte, o *corev1.Service) {
	old, ok := txnsOf(e).services.Get(k)
	if !ok {
		if o == nil {
			return
		}
		old = &service{}
	}
	self := owner{service: k}
	for _, a := range clusterIPs(old.object) {
		txnsOf(e).reverse.Delete(reverseKey(a, self))
	}
	for _, a := range clusterIPs(o) {
		txnsOf(e).reverse.Insert(reverseKey(a, self), self)
	}
	for _, alias := range aliasKeys(old.object) {
		txnsOf(e).aliases.Delete(alias)
	}
	for _, alias := range aliasKeys(o) {
		txnsOf(e).aliases.Insert(alias, k)
	}
	e.put(k, o, old.slices)
}

// put stores a service, or deletes it if it has neither an object nor slices.
func (e *Edit) put(k []byte, o *corev1.Service, all []*discoveryv1.EndpointSlice) {
	if o == nil && len(all) == 0 {
		txnsOf(e).services.Delete(k)
		return
	}
	namespace, name, _ := strings.Cut(string(k), "/")
	txnsOf(e).services.Insert(k, newService(name+"."+namespace+".svc."+e.from.apex, o, all))
}

// Slice adds or updates an EndpointSlice.
func (e *Edit) Slice(o *discoveryv1.EndpointSlice) { e.setSlice(key(o.Namespace, o.Name), o) }

// NoSlice removes an EndpointSlice.
func (e *Edit) NoSlice(namespace, name string) { e.setSlice(key(namespace, name), nil) }

func (e *Edit) setSlice(k []byte, o *discoveryv1.EndpointSlice) {
	if old, ok := txnsOf(e).slices.Get(k); ok {
		e.detach(old)
		txnsOf(e).slices.Delete(k)
	}
	if o != nil && o.Labels[discoveryv1.LabelServiceName] != "" {
		e.attach(o)
		txnsOf(e).slices.Insert(k, o)
	}
}

func serviceKey(o *discoveryv1.EndpointSlice) []byte {
	return key(o.Namespace, o.Labels[discoveryv1.LabelServiceName])
}

func byName(a, b *discoveryv1.EndpointSlice) int { return strings.Compare(a.Name, b.Name) }

// attach adds a slice to its service, and its addresses to the reverse index. detach undoes that.
func (e *Edit) attach(o *discoveryv1.EndpointSlice) {
	k := serviceKey(o)
	s, ok := txnsOf(e).services.Get(k)
	if !ok {
		s = &service{}
	}
	index, _ := slices.BinarySearchFunc(s.slices, o, byName)
	e.put(k, s.object, slices.Insert(slices.Clone(s.slices), index, o))
	eachOwner(k, o, func(a netip.Addr, endpoint owner) { txnsOf(e).reverse.Insert(reverseKey(a, endpoint), endpoint) })
}

func (e *Edit) detach(o *discoveryv1.EndpointSlice) {
	k := serviceKey(o)
	s, _ := txnsOf(e).services.Get(k) // attach has stored it
	index, _ := slices.BinarySearchFunc(s.slices, o, byName)
	e.put(k, s.object, slices.Delete(slices.Clone(s.slices), index, index+1))
	eachOwner(k, o, func(a netip.Addr, endpoint owner) { txnsOf(e).reverse.Delete(reverseKey(a, endpoint)) })
}

// eachOwner calls visit for each IP address in an EndpointSlice.
func eachOwner(service []byte, o *discoveryv1.EndpointSlice, visit func(netip.Addr, owner)) {
	for i, endpoint := range o.Endpoints {
		for _, text := range endpoint.Addresses {
			if a, err := netip.ParseAddr(text); err == nil { // fails for the address type FQDN
				visit(a, owner{service: service, slice: o, index: i})
			}
		}
	}
}
