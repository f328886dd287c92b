// Package suite is the contract test suite for netproxy.Table. Both the fake and the
// kernel implementation must pass it.
package suite

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/addrtest"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// Subject is the implementation under test. Its table starts empty.
type Subject struct {
	Table netproxy.Table
	// These functions simulate changes by another program. Remove deletes the table. RemoveOne deletes the
	// element for TCP port 80 of addr from the services map, and Lead points that element to chain.
	Remove    func(t *testing.T)
	RemoveOne func(t *testing.T, addr ruleset.Addr)
	Lead      func(t *testing.T, addr ruleset.Addr, chain string)
	// Connect attempts a connection to TCP port 80 of addr, and ignores the result.
	Connect func(t *testing.T, addr ruleset.Addr)
}

// fixtures creates the tests' objects in one family.
type fixtures struct{ addrtest.Family }

func (f fixtures) env() ruleset.Env {
	return ruleset.Env{Node: "n1", Family: f.Family.Family(), ServiceCIDR: f.prefix("10.96.0.0/16"), ClusterCIDR: f.prefix("10.64.0.0/10")}
}

func (f fixtures) prefix(text string) netip.Prefix { return f.Prefix(netip.MustParsePrefix(text)) }

func (f fixtures) addr(bytes ...byte) ruleset.Addr {
	a, _ := ruleset.AddrOf(f.Addr(netip.AddrFrom4([4]byte(bytes))))
	return a
}

// Run runs the suite on an IPv4 table.
func Run(t *testing.T, subject func(t *testing.T) Subject) { RunIn(t, addrtest.IPv4, subject) }

// RunIn runs the suite on a table of one family.
func RunIn(t *testing.T, family addrtest.Family, subject func(t *testing.T) Subject) {
	f := fixtures{family}
	ctx := context.Background()
	env := f.env()
	clusterIP := f.clusterIP
	service := f.service
	for name, test := range map[string]func(t *testing.T, s Subject){
		"a new table is empty": func(t *testing.T, s Subject) {
			r, err := s.Table.Read(ctx)
			if err != nil || !ruleset.Diff(ruleset.NewRules(), r).Empty() {
				t.Errorf("Read returned %v, %v; want no rules", r, err)
			}
		},
		"Read returns what Change has written": func(t *testing.T, s Subject) {
			seed := rand.Uint64()
			t.Logf("seed %d", seed)
			w := f.newRandomChanges(rand.New(rand.NewPCG(seed, 0)))
			w.begin(t, s.Table)
			for range 60 {
				w.step(t, s.Table)
			}
		},
		"a new plan adopts an existing table unchanged": func(t *testing.T, s Subject) {
			w := f.newRandomChanges(rand.New(rand.NewPCG(1, 2)))
			w.begin(t, s.Table)
			for range 20 {
				w.step(t, s.Table)
			}
			kernel, err := s.Table.Read(ctx)
			if err != nil {
				t.Fatal(err)
			}
			again := ruleset.NewPlan(env, kernel)
			for name, svc := range w.services {
				if _, _, err := again.Set(name, svc); err != nil {
					t.Fatal(err)
				}
			}
			again.Settle()
			if c := again.Repair(kernel); len(c.Chains)+len(c.Elements)+len(c.Stores) > 0 {
				t.Errorf("want no changes, got chains %v, elements %v, maps %v", c.Chains, c.Elements, c.Stores)
			}
		},
		"deleting a missing element fails atomically": func(t *testing.T, s Subject) {
			p := ruleset.NewPlan(env, ruleset.NewRules())
			setService(t, p, "default/a", service(1, 2))
			if err := s.Table.Change(ctx, p.Repair(ruleset.NewRules())); err != nil {
				t.Fatal(err)
			}
			before := p.Wanted()
			s.RemoveOne(t, clusterIP(1))
			c := setService(t, p, "default/a", ruleset.Service{})
			if err := s.Table.Change(ctx, c); !errors.Is(err, netproxy.ErrDiffers) {
				t.Fatalf("Change returned %v, want ErrDiffers", err)
			}
			got, err := s.Table.Read(ctx)
			if err != nil {
				t.Fatal(err)
			}
			delete(before.Elements, ruleset.Key{Map: ruleset.Services, Addr: clusterIP(1), Proto: ruleset.TCP, Port: 80})
			checkEqual(t, got, before)
			if err := s.Table.Change(ctx, p.Repair(got)); err != nil {
				t.Fatalf("repair: %v", err)
			}
			checkTable(t, s.Table, p)
		},
		"connections are counted": func(t *testing.T, s Subject) {
			p := ruleset.NewPlan(env, ruleset.NewRules())
			setService(t, p, "default/a", service(1, 2))
			setService(t, p, "default/b", service(2, 2))
			if err := s.Table.Change(ctx, p.Repair(ruleset.NewRules())); err != nil {
				t.Fatal(err)
			}
			a, b := p.Counting("default/a"), p.Counting("default/b")
			if len(a) != 1 || len(b) != 1 {
				t.Fatalf("got counting chains %q and %q, want one for each Service", a, b)
			}
			for range 3 {
				s.Connect(t, clusterIP(1))
			}
			n, err := s.Table.Count(ctx, []string{a[0], "services", b[0], "none"}) // "services" has no counter, and "none" does not exist
			if err != nil || len(n) != 2 || n[a[0]] != 3 || n[b[0]] != 0 {
				t.Errorf("Count returned %v, %v; want only 3 for Service a and 0 for Service b", n, err)
			}
		},
		"changes by another program are repaired": func(t *testing.T, s Subject) {
			p := ruleset.NewPlan(env, ruleset.NewRules())
			setService(t, p, "default/a", service(1, 2))
			setService(t, p, "default/b", service(2, 2))
			if err := s.Table.Change(ctx, p.Repair(ruleset.NewRules())); err != nil {
				t.Fatal(err)
			}
			for _, tamper := range []func(){
				func() { s.RemoveOne(t, clusterIP(1)) },
				func() { s.Lead(t, clusterIP(9), "refuse") },
				func() { s.RemoveOne(t, clusterIP(1)); s.Lead(t, clusterIP(1), "refuse") },
				func() { s.Remove(t) },
			} {
				tamper()
				got, err := s.Table.Read(ctx)
				if err != nil {
					t.Fatal(err)
				}
				c := p.Repair(got)
				if c.Empty() {
					t.Error("Read does not show the other program's change")
				}
				if err := s.Table.Change(ctx, c); err != nil {
					t.Fatal(err)
				}
				checkTable(t, s.Table, p)
			}
		},
		"Watch reports only changes by another program": func(t *testing.T, s Subject) {
			p := ruleset.NewPlan(env, ruleset.NewRules())
			if err := s.Table.Change(ctx, p.Repair(ruleset.NewRules())); err != nil {
				t.Fatal(err)
			}
			notified := make(chan struct{}, 100)
			stop, err := s.Table.Watch(func() { notified <- struct{}{} })
			if err != nil {
				t.Fatal(err)
			}
			defer stop()
			for n := range 5 {
				if err := s.Table.Change(ctx, setService(t, p, fmt.Sprint("default/", n), service(n, 3))); err != nil {
					t.Fatal(err)
				}
			}
			s.Remove(t)
			select {
			case <-notified:
			case <-time.After(3 * time.Minute):
				t.Fatal("Watch did not report the deleted table")
			}
			if r, err := s.Table.Read(ctx); err != nil || len(r.Chains) > 0 {
				t.Errorf("Read after the notification: error %v, %d chains; want an empty table", err, len(r.Chains))
			}
		},
		"a deleted table is re-created": func(t *testing.T, s Subject) {
			p := ruleset.NewPlan(env, ruleset.NewRules())
			setService(t, p, "default/a", service(1, 2))
			if err := s.Table.Change(ctx, p.Repair(ruleset.NewRules())); err != nil {
				t.Fatal(err)
			}
			s.Remove(t)
			if err := s.Table.Change(ctx, setService(t, p, "default/a", service(1, 3))); !errors.Is(err, netproxy.ErrDiffers) {
				t.Errorf("Change returned %v, want ErrDiffers", err)
			}
			if err := s.Table.Change(ctx, p.Repair(ruleset.NewRules())); err != nil {
				t.Fatal(err)
			}
			checkTable(t, s.Table, p)
		},
	} {
		t.Run(name, func(t *testing.T) { test(t, subject(t)) })
	}
}

func setService(t *testing.T, p *ruleset.Plan, name string, s ruleset.Service) ruleset.Change {
	t.Helper()
	c, _, err := p.Set(name, s)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func checkTable(t *testing.T, table netproxy.Table, p *ruleset.Plan) {
	t.Helper()
	got, err := table.Read(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	checkEqual(t, got, p.Wanted())
}

func checkEqual(t *testing.T, got, want ruleset.Rules) {
	t.Helper()
	if d := ruleset.Diff(got, want); !d.Empty() {
		t.Fatalf("the table differs from the desired one in chains %v, elements %v, maps %v", d.Chains, d.Elements, d.Stores)
	}
}

func (f fixtures) clusterIP(n int) ruleset.Addr { return f.addr(10, 96, 0, byte(10+n)) }

// service returns a Service with n endpoints.
func (f fixtures) service(id, n int) ruleset.Service {
	p := ruleset.Port{
		Name:  fmt.Sprintf("%012x-default/s%d/tcp/80", id, id),
		Proto: ruleset.TCP, Fronts: []ruleset.Front{{Addr: f.clusterIP(id), Port: 80}},
	}
	for i := range n {
		p.Any = append(p.Any, ruleset.Endpoint{
			Backend: ruleset.Backend{Addr: f.addr(10, 64, byte(id), byte(i)), Port: 8080}, Local: i == 0, Self: i == 0,
		})
	}
	return ruleset.Service{Ports: []ruleset.Port{p}}
}

// randomChanges applies random Service changes to a plan and a table.
type randomChanges struct {
	fixtures
	r        *rand.Rand
	plan     *ruleset.Plan
	services map[string]ruleset.Service
}

func (f fixtures) newRandomChanges(r *rand.Rand) *randomChanges {
	return &randomChanges{fixtures: f, r: r, plan: ruleset.NewPlan(f.env(), ruleset.NewRules()), services: map[string]ruleset.Service{}}
}

func (w *randomChanges) begin(t *testing.T, table netproxy.Table) {
	w.plan.Settle()
	if err := table.Change(context.Background(), w.plan.Repair(ruleset.NewRules())); err != nil {
		t.Fatal(err)
	}
	checkTable(t, table, w.plan)
}

func (w *randomChanges) step(t *testing.T, table netproxy.Table) {
	id := w.r.IntN(8)
	s := w.service(id, w.r.IntN(7))
	p := &s.Ports[0]
	way := ruleset.Way(w.r.IntN(int(ruleset.BalancedLocal) + 1)) // a random traffic policy
	p.Fronts = append(p.Fronts, ruleset.Front{Port: uint16(30000 + w.r.IntN(4)), Way: way})
	p.Sources = []netip.Prefix{w.prefix("198.51.100.0/24")}
	switch {
	case len(p.Any) > 0 && w.r.IntN(2) == 0:
		p.Local = p.Any[:1]
	case len(p.Any) > 0 && w.r.IntN(4) == 0:
		p.Local = []ruleset.Endpoint{{Backend: ruleset.Backend{Addr: w.addr(10, 64, 9, 9), Port: 1}, Local: true, Self: true}}
	}
	if w.r.IntN(3) == 0 {
		p.Affinity = time.Duration(1+w.r.IntN(2)) * time.Minute
	}
	if w.r.IntN(4) == 0 {
		p.Proto = ruleset.UDP
	}
	if w.r.IntN(6) == 0 {
		s = ruleset.Service{}
	}
	name := fmt.Sprint("default/s", id)
	w.services[name] = s
	c := setService(t, w.plan, name, s)
	if err := table.Change(context.Background(), c); err != nil {
		t.Fatalf("%v\nchains %v\nelements %v", err, c.Chains, c.Elements)
	}
	checkTable(t, table, w.plan)
}
