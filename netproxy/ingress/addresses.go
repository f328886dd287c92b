package ingress

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// addressSet is the part of a [Plan] that computes [table.Addresses]: the ingress's own published
// addresses, and those of the pods that are trusted proxies in front of it.
type addressSet struct {
	trusted   []api.Key                // the Services whose endpoints are trusted proxies
	published map[api.Key][]netip.Addr // in the status of each served Ingress
	counts    map[netip.Addr]int       // how often each address occurs in published
	flushed   table.Addresses          // as of the last Flush
}

// ParseTrustedProxies splits a validated list into addresses or ranges, and Services as NAMESPACE/NAME.
func ParseTrustedProxies(list string) (ranges []netip.Prefix, proxies []api.Key) {
	for _, entry := range splitList(list) {
		if parsed, err := ParseRanges(entry); err == nil {
			ranges = append(ranges, parsed...)
		} else if namespace, name, ok := strings.Cut(entry, "/"); ok {
			proxies = append(proxies, api.Key{Resource: services, Namespace: namespace, Name: name})
		}
	}
	return ranges, proxies
}

// Trust makes the endpoints of Services trusted proxies.
func (p *Plan) Trust(proxies []api.Key) { p.addresses.trusted = proxies }

// recordStatusAddresses reads the status of the Ingress with a key, which may be gone.
func (p *Plan) recordStatusAddresses(key api.Key) {
	s := &p.addresses
	for _, addr := range s.published[key] {
		adjustCount(s.counts, addr, -1)
	}
	delete(s.published, key)
	if ing := p.index.Ingress(key); ing != nil {
		for _, entry := range ing.Status.LoadBalancer.Ingress {
			if addr, err := netip.ParseAddr(entry.IP); err == nil {
				s.published[key] = append(s.published[key], addr)
				adjustCount(s.counts, addr, 1)
			}
		}
	}
}

// flushAddresses sets u.Addresses, and reports whether they have changed.
func (p *Plan) flushAddresses(u *table.Update) (changed bool) {
	s := &p.addresses
	current := &u.Addresses
	current.Ingress = slices.SortedFunc(maps.Keys(s.counts), netip.Addr.Compare)
	for _, service := range s.trusted {
		for _, key := range p.slices[service] {
			if slice, ok := p.lookup(key).(*discoveryv1.EndpointSlice); ok {
				for _, e := range slice.Endpoints { // a tunnel forwards requests even while it is not ready
					if addr := addressOf(e); addr.IsValid() {
						current.TrustedPods = append(current.TrustedPods, addr)
						// The pod can connect over IPv6, even if its Service has only IPv4. Its IPv6 address is
						// derived from the IPv4 address, unless a CNI plugin assigns it.
						if mapped := p.network.Addr(addr); mapped.IsValid() && !p.network.CNI {
							current.TrustedPods = append(current.TrustedPods, mapped)
						}
					}
				}
			}
		}
	}
	slices.SortFunc(current.TrustedPods, netip.Addr.Compare)
	current.TrustedPods = slices.Compact(current.TrustedPods)
	changed = !slices.Equal(current.Ingress, s.flushed.Ingress) || !slices.Equal(current.TrustedPods, s.flushed.TrustedPods)
	s.flushed = *current
	return changed
}
