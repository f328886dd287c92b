package sim

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/addresses"
	nodeaddresses "github.com/troupe-sh/troupe/actors/node/addresses"
	nodeingress "github.com/troupe-sh/troupe/actors/node/ingress"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/issuer"
	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// TestPublishing adds Ingresses with certificates of the local CA, and an address pool, to [TestMachine]. It uses every
// fourth seed, because most of its steps repeat that test. The simulated user u makes random requests, d injects
// faults, and publishing.unsettled must pass in the end. The pool has floating addresses: virtual IPs that the leader
// assigns to a node by a grant.
func TestPublishing(t *testing.T) {
	Run(t, func(w *World) {
		if w.Seed()%4 != 0 {
			return
		}
		p := &publishing{}
		runSingleNode(w, func(u *user, d *nodeInjector) {
			pick(w, []func(){u.act, u.createService, u.createController, u.changeIngress, u.changeIngress, u.changeIngress, d.act, d.act, d.act, p.crashProxy})()
		}, func(m *machine) { p.m, m.publishing = m, p })
	})
}

// changeIngress creates or deletes one of a few Ingresses, which compete for hosts.
func (u *user) changeIngress() {
	if all := u.c.hub().List(ingressapi.Ingresses, ""); len(all) > 0 && u.w.Rand().IntN(3) == 0 {
		u.remove(pick(u.w, all).Key, nil, func(api.Object) {}, func() {})
		return
	}
	host := pick(u.w, []string{"a.example.org", "b.example.org", "*.example.org"})
	backend := &networkingv1.IngressServiceBackend{Name: fmt.Sprint("svc", u.w.Rand().IntN(3)), Port: networkingv1.ServiceBackendPort{Number: 80}}
	ing := &networkingv1.Ingress{
		ObjectMeta: metav1.ObjectMeta{Namespace: u.namespace(), Name: fmt.Sprint("site", u.w.Rand().IntN(4))},
		Spec: networkingv1.IngressSpec{
			TLS: []networkingv1.IngressTLS{{Hosts: []string{host}}},
			Rules: []networkingv1.IngressRule{{Host: host, IngressRuleValue: networkingv1.IngressRuleValue{HTTP: &networkingv1.HTTPIngressRuleValue{
				Paths: []networkingv1.HTTPIngressPath{{Path: "/", PathType: new(networkingv1.PathTypePrefix), Backend: networkingv1.IngressBackend{Service: backend}}},
			}}}},
		},
	}
	key := api.KeyOf(ing)
	u.do(request{about: key.String(), build: func(id string) []command.Change { // user.create cannot prepare this kind
		if u.get(key) != nil {
			return nil
		}
		object := ing.DeepCopy()
		object.Annotations = map[string]string{createdBy: id}
		return []command.Change{{Op: command.Create, Key: key, Object: object}}
	}})
}

// publishing is a node's proxy and floating addresses, which outlive its agent. Its methods features and unsettled
// accept a nil receiver.
type publishing struct {
	m     *machine
	table *routeTable // nil while no proxy runs
	lost  func()
	held  []netip.Addr
}

type routeTable struct {
	hosts        map[string]table.Host
	backends     map[string]*table.Backend
	certificates map[string]*table.Certificate
}

// apply returns t after u. t may be nil if u has Reset set.
func (t *routeTable) apply(u *table.Update) *routeTable {
	if u.Reset {
		t = &routeTable{map[string]table.Host{}, map[string]*table.Backend{}, map[string]*table.Certificate{}}
	}
	for _, h := range u.Hosts {
		if t.hosts[h.Name] = h; h.Empty() {
			delete(t.hosts, h.Name)
		}
	}
	maps.Copy(t.backends, u.Backends)
	maps.DeleteFunc(t.backends, func(_ string, b *table.Backend) bool { return b == nil })
	maps.Copy(t.certificates, u.Certificates)
	maps.DeleteFunc(t.certificates, func(_ string, c *table.Certificate) bool { return c == nil })
	return t
}

func (p *publishing) features() agent.Features {
	if p == nil {
		return agent.Features{{Control: builtin.Ingress(nodeingress.Deps{}).Control}}
	}
	port := faultyProxy{p, p.m.host.life}
	return agent.Features{
		builtin.Ingress(nodeingress.Deps{Proxy: port}),
		builtin.HTTPS(issuer.New(issuer.Options{})),
		builtin.FloatingAddresses(addresses.Host{Prober: emptySubnet{}, APIPort: 7420}, func(netip.Addr) nodeaddresses.Network { return faultyARP{port} }, "192.0.2.200-192.0.2.203"),
	}
}

func (p *publishing) crashProxy() {
	if p.table != nil {
		p.m.w.Note("fault: the ingress proxy crashes")
		p.table = nil
		p.lost()
	}
}

// unsettled compares the proxy's table with one that is computed from scratch, and checks that each
// Ingress has its certificate and an address that the node holds.
func (p *publishing) unsettled() error {
	if p == nil {
		return nil
	}
	m, state := p.m, p.m.hub().Snapshot()
	plan := ingress.NewPlan(m.name, m.user.get)
	for _, resource := range ingress.Resources {
		for _, r := range state.List(resource, "") {
			plan.See(r.Key, m.audit.object(r))
		}
	}
	var want *routeTable
	if !plan.Empty() {
		whole, _ := plan.Flush(true)
		want = want.apply(whole)
	}
	if !reflect.DeepEqual(p.table, want) {
		return fmt.Errorf("the proxy has the table %+v, want %+v", p.table, want)
	}
	address, index := floating.Read(state).AddressOf(floating.Ingress), ingressindex.Build(state)
	for _, ing := range index.Served() {
		if status := ing.Status.LoadBalancer.Ingress; len(status) != 1 || status[0].IP != address.String() || !slices.Contains(p.held, address) {
			return fmt.Errorf("%s has the status %v; the ingress has the address %s, and the node holds %v", api.KeyOf(ing), status, address, p.held)
		}
		host := ing.Spec.Rules[0].Host
		// An Ingress that has lost the competition for its host needs no certificate.
		if has := m.user.get(ingressapi.SecretKey(ing, ingressapi.SecretName(host))) != nil; !has && index.Allows(ing, host) {
			return fmt.Errorf("%s has no certificate for %s", api.KeyOf(ing), host)
		}
	}
	return nil
}

// faultyProxy implements [ingress.Proxy] for one agent process. m.call (machine_ports_test.go) randomly fails its
// calls, and ignores them once that process (life) has crashed.
type faultyProxy struct {
	*publishing
	life *life
}

func (p faultyProxy) Apply(_ context.Context, u *table.Update) (applied ingress.Applied, err error) {
	err = p.m.call("Apply routes", p.life, func() error {
		if p.table == nil && !u.Reset {
			return ingress.ErrNeedsTable
		}
		p.table = p.table.apply(u)
		for _, l := range u.Listeners {
			applied.Listening = append(applied.Listening, l.Port)
		}
		return nil
	})
	return applied, err
}

func (p faultyProxy) Stop(context.Context) error {
	return p.m.call("Stop the proxy", p.life, func() error { p.table = nil; return nil })
}

func (p faultyProxy) Drain(context.Context, netip.Addr) error {
	return p.m.call("Drain requests", p.life, func() error { return nil })
}

func (p faultyProxy) Watch(lost func()) (stop func()) {
	watching := true
	p.lost = func() {
		if watching && !p.life.over() {
			lost()
		}
	}
	return func() { watching = false }
}

// faultyARP is the network of a node that no other node competes with.
type faultyARP struct{ faultyProxy }

func (p faultyARP) Held(context.Context) ([]netip.Addr, error) { return slices.Clone(p.held), nil }

func (p faultyARP) Hold(_ context.Context, grants []floating.Grant) error {
	return p.m.call("Hold addresses", p.life, func() error {
		p.held = nil
		for _, g := range grants {
			p.held = append(p.held, g.Address)
		}
		return nil
	})
}

func (faultyARP) Announce(context.Context, []floating.Claim) error { return nil }

func (faultyARP) Watch(func()) (stop func()) { return func() {} }

func (faultyARP) Claims() []floating.Claim { return nil }

// emptySubnet implements [addresses.Prober] for a subnet without other hosts.
type emptySubnet struct{}

func (emptySubnet) Probe(_ context.Context, targets []netip.Addr) (map[netip.Addr]floating.ProbeResult, error) {
	results := map[netip.Addr]floating.ProbeResult{}
	for _, a := range targets {
		results[a] = floating.ProbeResult{Subnet: netip.MustParsePrefix("192.0.2.0/24")}
	}
	return results, nil
}
