package ingress

import (
	"encoding/json"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/netproxy/ingress/gateway"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// gatewaySet is the part of a [Plan] that comes from Gateways. The leader has translated each
// Gateway into hosts of the proxy's route table, and stored them in a ConfigMap. The plan adds the
// endpoints and certificates that those hosts refer to.
type gatewaySet struct {
	served  map[api.Key]*servedGateway        // by ConfigMap
	flushed map[api.Key]map[hostID]*hostEntry // as of the last Flush
	dirty   map[api.Key]bool                  // changed since the last Flush
}

type servedGateway struct {
	gatewayapi.Summary           // the Gateway's listeners and addresses
	since              time.Time // when its ConfigMap was created
	hosts              []table.Host
}

// hostID identifies a host of the table. A scope is a group of hosts that a listener serves: here, those of one Gateway port.
type hostID struct{ scope, name string }

func newGatewaySet() gatewaySet {
	return gatewaySet{map[api.Key]*servedGateway{}, map[api.Key]map[hostID]*hostEntry{}, map[api.Key]bool{}}
}

// observeGatewayConfig reads a changed ConfigMap. The leader repairs one that cannot be decoded.
func (p *Plan) observeGatewayConfig(key api.Key) {
	if !gatewayapi.IsConfig(key) {
		return
	}
	delete(p.gateways.served, key)
	p.gateways.dirty[key] = true
	o := p.lookup(key)
	if summary, ok := gatewayapi.SummaryOf(o); ok && len(summary.Listeners) > 0 {
		g := &servedGateway{Summary: summary, since: o.GetCreationTimestamp().Time}
		hostsJSON := o.(*corev1.ConfigMap).Data[gatewayapi.HostsData]
		if err := json.Unmarshal([]byte(hostsJSON), &g.hosts); err == nil {
			p.gateways.served[key] = g
		}
	}
}

// flushGateways adds the changed hosts to u, and reports whether the listeners may have changed.
func (p *Plan) flushGateways(u *table.Update) (changed bool) {
	s := &p.gateways
	for _, key := range slices.SortedFunc(maps.Keys(s.dirty), api.Key.Compare) {
		previous := s.flushed[key]
		current := map[hostID]*hostEntry{}
		if g := s.served[key]; g != nil {
			for _, h := range g.hosts {
				id := hostID{h.Scope, h.Name}
				entry := gatewayHost(h)
				if old := previous[id]; old == nil || !reflect.DeepEqual(old.Host, h) {
					u.Hosts = append(u.Hosts, h)
				}
				current[id] = entry
				p.adjustRefCounts(entry.references, 1)
			}
		}
		for id, old := range previous {
			p.adjustRefCounts(old.references, -1)
			if current[id] == nil {
				u.Hosts = append(u.Hosts, table.Host{Scope: id.scope, Name: id.name}) // an empty host is a deletion
			}
		}
		s.flushed[key] = current
		if len(current) == 0 {
			delete(s.flushed, key)
		}
	}
	changed = len(s.dirty) > 0
	clear(s.dirty)
	return changed
}

// gatewayHost returns h with the Secrets and Service ports that it refers to.
func gatewayHost(h table.Host) *hostEntry {
	entry := &hostEntry{Host: h}
	for _, name := range h.Certificates {
		entry.secrets = append(entry.secrets, gatewayapi.SecretName(name).Key())
	}
	for _, r := range h.Rules {
		for _, b := range r.Backends {
			if b.Name != "" {
				service, port := gateway.ParseBackend(b.Name)
				entry.backends = append(entry.backends, servicePort{service: service, port: port})
			}
		}
	}
	return entry
}

func (s gatewaySet) sorted() (all []*servedGateway) {
	for _, key := range slices.SortedFunc(maps.Keys(s.served), api.Key.Compare) {
		all = append(all, s.served[key])
	}
	return all
}

func (s gatewaySet) allHosts() (all []table.Host) {
	for _, g := range s.sorted() {
		all = append(all, g.hosts...)
	}
	return all
}

// noneBefore reports whether no Gateway was served before t.
func (s gatewaySet) noneBefore(t time.Time) bool {
	return !slices.ContainsFunc(s.sorted(), func(g *servedGateway) bool { return g.since.Before(t) })
}

// addListeners extends the Ingresses' listeners, which keep precedence on the nodes' addresses.
// A Gateway's own address serves nothing else, on any port.
func (s gatewaySet) addListeners(listeners []table.Listener) []table.Listener {
	gateways := s.sorted()
	for _, g := range gateways {
		for _, port := range g.Ports() {
			if !slices.ContainsFunc(listeners, func(l table.Listener) bool { return l.Port == port }) {
				listeners = append(listeners, table.Listener{Port: port, TLS: gatewayapi.PortProtocol(port) == "HTTPS"})
			}
		}
	}
	slices.SortFunc(listeners, func(a, b table.Listener) int { return int(a.Port) - int(b.Port) })
	for _, g := range gateways {
		ports := g.Ports()
		for i := range listeners {
			l := &listeners[i]
			var scopes []string
			if slices.Contains(ports, l.Port) {
				scopes = []string{gateway.Scope(g.Gateway(), l.Port)}
			}
			if !g.Address.IsValid() { // the Gateway shares the nodes' addresses
				l.Scopes = append(l.Scopes, scopes...)
				continue
			}
			if l.ScopesAt == nil {
				l.ScopesAt = map[netip.Addr][]string{}
			}
			l.ScopesAt[g.Address] = scopes
			if g.Address6.IsValid() {
				l.ScopesAt[g.Address6] = scopes
			}
		}
	}
	return listeners
}
