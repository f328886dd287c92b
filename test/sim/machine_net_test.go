package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/netproxy"
	netfake "github.com/troupe-sh/troupe/netproxy/fake"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// m is a simulated node (machine_test.go), and a life is one run of its agent. m.call (machine_ports_test.go) can fail
// a call before or after it takes effect, and ignores the calls of a crashed agent. m.hub() is the committed cluster
// state.

// faultyTable wraps the nftables table for one agent process, with fault injection.
type faultyTable struct {
	table *netfake.Table
	m     *machine
	life  *life
}

var _ netproxy.Table = (*faultyTable)(nil)

func newFaultyTable(m *machine) *faultyTable { return &faultyTable{m.table, m, m.host.life} }

// Read implements [netproxy.Table].
func (p *faultyTable) Read(ctx context.Context) (r ruleset.Rules, err error) {
	err = p.m.call("Read table", p.life, func() (err error) { r, err = p.table.Read(ctx); return err })
	return r, err
}

// Change implements [netproxy.Table].
func (p *faultyTable) Change(ctx context.Context, c ruleset.Change) error {
	return p.m.call("Change table", p.life, func() error { return p.table.Change(ctx, c) })
}

// Count implements [netproxy.Table].
func (p *faultyTable) Count(ctx context.Context, chains []string) (n map[string]uint64, err error) {
	err = p.m.call("Count connections", p.life, func() (err error) { n, err = p.table.Count(ctx, chains); return err })
	return n, err
}

// Cut implements [netproxy.Table].
func (p *faultyTable) Cut(ctx context.Context, flows []ruleset.Flow) error {
	return p.m.call("Cut flows", p.life, func() error { return p.table.Cut(ctx, flows) })
}

// Watch implements [netproxy.Table]. Notifications are delayed.
func (p *faultyTable) Watch(changed func()) (stop func(), err error) {
	return p.m.watchKernel(p.table.Watch, p.life, changed)
}

// faultyRoutes wraps the kernel's routes for one agent process, with fault injection.
type faultyRoutes struct {
	routes *netfake.Routes
	m      *machine
	life   *life
}

var _ netproxy.Routes = (*faultyRoutes)(nil)

func newFaultyRoutes(m *machine) *faultyRoutes { return &faultyRoutes{m.routes, m, m.host.life} }

// HasIPv6 implements [netproxy.Routes].
func (p *faultyRoutes) HasIPv6() bool { return p.routes.HasIPv6() }

// Links implements [netproxy.Routes].
func (p *faultyRoutes) Links(ctx context.Context) (links []pathset.Link, err error) {
	err = p.m.call("Read links", p.life, func() (err error) { links, err = p.routes.Links(ctx); return err })
	return links, err
}

// Read implements [netproxy.Routes].
func (p *faultyRoutes) Read(ctx context.Context) (paths pathset.Paths, err error) {
	err = p.m.call("Read routes", p.life, func() (err error) { paths, err = p.routes.Read(ctx); return err })
	return paths, err
}

// Change implements [netproxy.Routes].
func (p *faultyRoutes) Change(ctx context.Context, c pathset.Change) error {
	return p.m.call("Change routes", p.life, func() error { return p.routes.Change(ctx, c) })
}

// Ask implements [netproxy.Routes].
func (p *faultyRoutes) Ask(ctx context.Context, q pathset.Question) (a pathset.Answer, err error) {
	err = p.m.call("Ask a neighbour", p.life, func() (err error) { a, err = p.routes.Ask(ctx, q); return err })
	return a, err
}

// Watch implements [netproxy.Routes]. Notifications are delayed.
func (p *faultyRoutes) Watch(changed func()) (stop func(), err error) {
	return p.m.watchKernel(p.routes.Watch, p.life, changed)
}

// watchKernel delays kernel notifications, and drops them after the agent has crashed.
func (m *machine) watchKernel(watch func(func()) (func(), error), life *life, changed func()) (stop func(), err error) {
	over := false
	end, err := watch(func() {
		m.w.after(m.w.delay(time.Millisecond, 20*time.Millisecond, time.Second), life, func() {
			if !over {
				changed()
			}
		})
	})
	return func() {
		over = true
		end()
	}, err
}

// editTable simulates another program damaging the nftables table.
func (d *nodeInjector) editTable() {
	n := d.w.Rand().IntN(3)
	d.w.Note("fault: edit the table, %d", n)
	d.m.table.Edit(func(r *ruleset.Rules) {
		switch n {
		case 0:
			*r = ruleset.NewRules()
		case 1:
			clear(r.Elements)
		case 2:
			r.Chains["services"] = ruleset.Chain{}
		}
	})
}

// changeManualService creates or deletes a Service without a selector, or changes its EndpointSlice.
func (u *user) changeManualService() {
	name := fmt.Sprintf("hand%d", u.w.Rand().IntN(4))
	// A missing object is created. Otherwise 0 deletes the Service, 1 deletes its slice, and 2 and 3 update the slice.
	kind := u.w.Rand().IntN(4)
	service := api.Key{Resource: "services", Namespace: "default", Name: name}
	slice := api.Key{Resource: "endpointslices.discovery.k8s.io", Namespace: "default", Name: name + "-hand"}
	key := service
	if kind > 0 && u.get(service) != nil {
		key = slice
	}
	u.do(request{about: key.String(), build: func(id string) []command.Change {
		was := u.get(key)
		switch {
		case was != nil && kind < 2:
			return []command.Change{{Op: command.Delete, Key: key, UID: was.GetUID(), Version: u.c.audit.version(was)}}
		case was != nil && key == service:
			return nil
		case was != nil:
			object := was.DeepCopyObject().(*discoveryv1.EndpointSlice)
			object.Endpoints = u.endpoints()
			return []command.Change{{Op: command.Update, Key: key, Object: object, UID: was.GetUID(), Version: u.c.audit.version(was)}}
		}
		var object api.Object = &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name},
			Spec:       corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}},
		}
		if key == slice {
			tcp := corev1.ProtocolTCP
			object = &discoveryv1.EndpointSlice{
				ObjectMeta: metav1.ObjectMeta{
					Namespace: key.Namespace, Name: key.Name, Labels: map[string]string{discoveryv1.LabelServiceName: name},
				},
				AddressType: discoveryv1.AddressTypeIPv4, Endpoints: u.endpoints(),
				Ports: []discoveryv1.EndpointPort{{Name: new(""), Port: new(int32(8080)), Protocol: &tcp}},
			}
		}
		object.SetAnnotations(map[string]string{createdBy: id})
		prepared, err := strategy.Prepare(object)
		if err != nil {
			u.w.Failf("%v", err)
		}
		return []command.Change{{Op: command.Create, Key: key, Object: prepared}}
	}})
}

// endpoints returns endpoints for a random subset of the pods.
func (u *user) endpoints() (out []discoveryv1.Endpoint) {
	for _, r := range u.c.hub().List("pods", "default") {
		p := u.c.audit.object(r).(*corev1.Pod)
		if p.Status.PodIP == "" || u.w.Rand().IntN(2) == 0 {
			continue
		}
		out = append(out, discoveryv1.Endpoint{
			Addresses: []string{p.Status.PodIP}, NodeName: new(p.Spec.NodeName),
			TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: p.Namespace, Name: p.Name, UID: p.UID},
			Conditions: discoveryv1.EndpointConditions{Ready: new(u.w.Rand().IntN(4) > 0)},
		})
	}
	return out
}

// checkServiceRules compares the kernel's rules with the Services and EndpointSlices.
func (m *machine) checkServiceRules() error {
	var slicesOf []*discoveryv1.EndpointSlice
	for _, r := range m.hub().List("endpointslices.discovery.k8s.io", "") {
		slicesOf = append(slicesOf, m.audit.object(r).(*discoveryv1.EndpointSlice))
	}
	var want []string
	for _, r := range m.hub().List("services", "") {
		s := m.audit.object(r).(*corev1.Service)
		of := slices.DeleteFunc(slices.Clone(slicesOf), func(e *discoveryv1.EndpointSlice) bool {
			return e.Namespace != s.Namespace || e.Labels[discoveryv1.LabelServiceName] != s.Name
		})
		for _, p := range ruleset.Compute(s, of, m.name, "").Ports {
			var to []string
			for _, e := range p.Any {
				to = append(to, e.Addr.String())
			}
			slices.Sort(to)
			want = append(want, fmt.Sprint(p.Fronts[0].Addr, to))
		}
	}
	// The Services map leads from a cluster IP to a chain. The chain's Pick chooses among Of consecutive entries of the
	// Slots map, starting at First, and each entry holds a backend.
	rules := m.table.Rules()
	var got []string
	for k, v := range rules.Elements {
		if k.Map != ruleset.Services {
			continue
		}
		var to []string
		for _, rule := range rules.Chains[v.Chain].Rules {
			for _, s := range rule.Do {
				if p, ok := s.(ruleset.Pick); ok {
					for i := range p.Of {
						to = append(to, rules.Elements[ruleset.Key{Map: ruleset.Slots, Mark: (p.First + i) & ruleset.SlotMask}].Backend.Addr.String())
					}
				}
			}
		}
		slices.Sort(to)
		got = append(got, fmt.Sprint(k.Addr, to))
	}
	slices.Sort(want)
	slices.Sort(got)
	if !slices.Equal(want, got) {
		return fmt.Errorf("the kernel forwards %s, want %s", strings.Join(got, ", "), strings.Join(want, ", "))
	}
	return nil
}
