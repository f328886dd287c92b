package sim

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/dns/zone"
)

// checkDNS compares the node's DNS zone with one built from scratch from the committed objects, m.hub(). The
// simulations use it as a condition for convergence. m.names is a fake DNS server that keeps the last zone from the
// agent, and the cluster domain is cluster.local.
func (m *machine) checkDNS() error {
	if m.names.Zone() == nil {
		return fmt.Errorf("the node's DNS server has no zone")
	}
	// Package zone tests the records. This checks only that the zone has the right inputs.
	fresh := zone.New(zone.Options{Domain: m.self.ClusterDomain, Server: m.self.ClusterDNS, Own: ownRanges}).Edit()
	type question struct {
		name  string
		qtype uint16
	}
	var questions []question
	for _, resource := range []string{"namespaces", "services", "endpointslices.discovery.k8s.io"} {
		for _, r := range m.hub().List(resource, "") {
			switch o := m.audit.object(r).(type) {
			case *corev1.Namespace:
				fresh.Namespace(o.Name)
				questions = append(questions, question{o.Name + ".svc.cluster.local.", dns.TypeA})
			case *corev1.Service:
				fresh.Service(o)
				for _, qtype := range []uint16{dns.TypeA, dns.TypeSRV} {
					questions = append(questions, question{o.Name + "." + o.Namespace + ".svc.cluster.local.", qtype})
				}
			case *discoveryv1.EndpointSlice:
				fresh.Slice(o)
				for _, e := range o.Endpoints {
					for _, a := range e.Addresses {
						reverse, err := dns.ReverseAddr(a)
						if err != nil {
							return err
						}
						questions = append(questions, question{reverse, dns.TypePTR})
					}
				}
			}
		}
	}
	want := fresh.Done(0)
	same := func(a, b dns.RR) bool { return a.String() == b.String() }
	for _, q := range questions {
		w, _ := want.Lookup(q.name, q.qtype)
		got, authoritative := m.names.Zone().Lookup(q.name, q.qtype)
		if !authoritative || got.Rcode != w.Rcode || !slices.EqualFunc(got.Answer, w.Answer, same) {
			return fmt.Errorf("DNS query %s %s: got %s %v, want %s %v", q.name, dns.TypeToString[q.qtype],
				dns.RcodeToString[got.Rcode], got.Answer, dns.RcodeToString[w.Rcode], w.Answer)
		}
	}
	return nil
}

var ownRanges = []netip.Prefix{netip.MustParsePrefix(serviceRange), netip.MustParsePrefix(podRange)}
