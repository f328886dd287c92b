package ruleset

import (
	"cmp"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// candidate is an endpoint with the conditions and hints that decide whether it gets traffic.
type candidate struct {
	Endpoint
	ready, serving bool
	hints          [2]hint // its topology hints, for nodes and for zones
}

func candidateOf(e discoveryv1.Endpoint, node string) (c candidate, ok bool) {
	if len(e.Addresses) == 0 {
		return c, false
	}
	a, err := netip.ParseAddr(e.Addresses[0]) // as in kube-proxy, further addresses are ignored
	if err != nil {
		return c, false
	}
	if c.Addr, ok = AddrOf(a); !ok {
		return c, false
	}
	// Unset conditions have the API's defaults.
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

func isReady(c candidate) bool { return c.ready }

// isDraining reports whether c serves while it terminates. It then gets traffic if no endpoint is ready (KEP-1669).
func isDraining(c candidate) bool { return c.serving && c.Leaving }

// candidates selects the endpoints of one Service port for a node. It reads the EndpointSlices in place, so only
// the selected endpoints are copied.
type candidates struct {
	slices     []*discoveryv1.EndpointSlice
	family     clusternet.Family
	port       corev1.ServicePort
	node, zone string

	ignoresReadiness bool // every endpoint counts as ready until it terminates
}

// each yields the candidates, including duplicates.
func (all candidates) each(yield func(candidate) bool) {
	for _, slice := range all.slices {
		number, ok := all.targetPort(slice)
		if !ok {
			continue
		}
		for _, e := range slice.Endpoints {
			c, ok := candidateOf(e, all.node)
			if !ok || c.Addr.Family() != all.family {
				continue
			}
			c.Port = number
			c.hints = hintsOf(e, all.node, all.zone)
			if all.ignoresReadiness {
				c.ready = !c.Leaving
			}
			if !yield(c) {
				return
			}
		}
	}
}

// targetPort returns the port number of a slice's endpoints, or false if they do not serve the Service port.
func (all candidates) targetPort(slice *discoveryv1.EndpointSlice) (uint16, bool) {
	if _, headless := slice.Labels[headlessLabel]; headless || slice.AddressType != all.family.AddressType() {
		return 0, false
	}
	for _, port := range slice.Ports { // their names are unique
		sameName := ptr.Deref(port.Name, "") == all.port.Name
		sameProtocol := cmp.Or(ptr.Deref(port.Protocol, ""), corev1.ProtocolTCP) == cmp.Or(all.port.Protocol, corev1.ProtocolTCP)
		if sameName && sameProtocol && port.Port != nil {
			return uint16(*port.Port), true
		}
	}
	return 0, false
}

func (all candidates) contains(matches func(candidate) bool) bool {
	for c := range all.each {
		if matches(c) {
			return true
		}
	}
	return false
}

// matching returns the endpoints that meet a condition, in the form of [sortUnique].
func (all candidates) matching(matches func(candidate) bool) []Endpoint {
	count := 0
	for c := range all.each {
		if matches(c) {
			count++
		}
	}
	if count == 0 {
		return nil
	}
	endpoints := make([]Endpoint, 0, count)
	for c := range all.each {
		if matches(c) {
			endpoints = append(endpoints, c.Endpoint)
		}
	}
	return sortUnique(endpoints)
}

// best is matching for the first of the conditions that any endpoint meets.
func (all candidates) best(conditions ...func(candidate) bool) []Endpoint {
	for _, matches := range conditions {
		if endpoints := all.matching(matches); len(endpoints) > 0 {
			return endpoints
		}
	}
	return nil
}

// local returns the endpoints for the traffic policy Local.
func (all candidates) local() []Endpoint {
	return all.best(
		func(c candidate) bool { return c.Local && isReady(c) },
		func(c candidate) bool { return c.Local && isDraining(c) },
	)
}

// sortUnique keeps the first endpoint of each backend, and sorts the local endpoints before the others.
func sortUnique(all []Endpoint) []Endpoint {
	slices.SortStableFunc(all, func(a, b Endpoint) int { return a.compare(b.Backend) })
	all = slices.CompactFunc(all, sameBackend)
	slices.SortStableFunc(all, func(a, b Endpoint) int { return cmp.Compare(localFirst(a), localFirst(b)) })
	return all
}

func sameBackend(a, b Endpoint) bool { return a.Backend == b.Backend }

func localFirst(e Endpoint) int {
	if e.Local {
		return 0
	}
	return 1
}
