package proxy_test

import (
	"errors"
	"net/netip"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/addrtest"
	"github.com/troupe-sh/troupe/netproxy/fake"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// The proxy has one nftables table per IP family. service(1) has the cluster IP 10.96.0.21, and slice(1, 1, 2) gives it
// the pods 1 and 2. w.withdraw asks for a confirmation once no rule leads to a pod. These helpers are in proxy_test.go.
// Pod N has the address 10.64.0.N, and is on this node. w.table is the IPv4 table, which w.expectUpToDate compares with
// the stored objects.

// six maps IPv4 test addresses to IPv6, so IPv6 expectations are written in IPv4 too.
const six = addrtest.IPv6

// addIPv6 gives the actor an IPv6 table. Call it before the start.
func (w *world) addIPv6() *fake.Table {
	table := fake.New()
	w.config.Table6 = table
	w.config.Env6 = ruleset.Env{Node: env.Node, Family: clusternet.IPv6, ServiceCIDR: six.Prefix(env.ServiceCIDR), ClusterCIDR: six.Prefix(env.ClusterCIDR)}
	return table
}

func dualStack(s *corev1.Service) *corev1.Service {
	s.Spec.ClusterIPs = []string{s.Spec.ClusterIP, six.Text(s.Spec.ClusterIP)}
	return s
}

func inIPv6(s *discoveryv1.EndpointSlice) *discoveryv1.EndpointSlice {
	s.Name, s.AddressType = s.Name+"6", discoveryv1.AddressTypeIPv6
	for _, e := range s.Endpoints {
		e.Addresses[0] = six.Text(e.Addresses[0])
	}
	return s
}

func (w *world) expectIPv6(table *fake.Table, want string) {
	w.t.Helper()
	if got := formatTable(table.Rules()); !slices.Equal(got, []string{six.Text(want)}) {
		w.t.Errorf("the IPv6 table has %v, want %s", got, six.Text(want))
	}
}

func (w *world) expectWithdrawn(when string, want ...types.UID) {
	w.t.Helper()
	if got := w.withdrawn(); !slices.Equal(got, want) {
		w.t.Errorf("%s: withdrawn are %v, want %v", when, got, want)
	}
}

func TestAPodIsWithdrawnFromBothFamilies(t *testing.T) {
	run(t, nil, func(w *world) {
		table := w.addIPv6()
		w.put(dualStack(service(1)))
		w.put(slice(1, 1, 2))
		w.put(inIPv6(slice(1, 1, 2)))
		w.withdraw(1)
		w.put(slice(1, 2))
		w.expectUpToDate()
		w.expectIPv6(table, "10.96.0.21 → [10.64.0.1 10.64.0.2]")
		w.expectWithdrawn("while an IPv6 rule leads to the pod")
		w.put(inIPv6(slice(1, 2)))
		w.expectWithdrawn("without rules", uid(1))

		before := w.table.Changes()
		table.Edit(func(r *ruleset.Rules) { *r = ruleset.NewRules() })
		w.Advance(time.Second)
		w.expectIPv6(table, "10.96.0.21 → [10.64.0.2]")
		if w.table.Changes() != before {
			t.Error("the repair of the IPv6 table changed the IPv4 table")
		}
	})
}

func TestABrokenIPv6TableDelaysNothing(t *testing.T) {
	for name, fromStart := range map[string]bool{"from the start": true, "later": false} {
		t.Run(name, func(t *testing.T) {
			run(t, nil, func(w *world) {
				table := w.addIPv6()
				if fromStart {
					table.Fail(errors.New("not supported"))
				}
				w.put(dualStack(service(1)))
				w.put(slice(1, 1, 2))
				w.put(inIPv6(slice(1, 1, 2)))
				table.Fail(errors.New("not supported"))
				w.withdraw(1)
				w.put(slice(1, 2))
				w.put(inIPv6(slice(1, 2)))
				w.expectUpToDate()
				w.expectWithdrawn("while IPv6 fails", uid(1))
				table.Fail(nil)
				w.Advance(time.Minute)
				w.expectIPv6(table, "10.96.0.21 → [10.64.0.2]")
			})
		})
	}
}

func TestConnectionsOfBothFamiliesAreCounted(t *testing.T) {
	run(t, nil, func(w *world) {
		table := w.addIPv6()
		w.put(dualStack(service(1)))
		w.put(slice(1, 1))
		w.put(inIPv6(slice(1, 1)))
		ask := netproxy.AskConnections{Services: []string{"default/s1"}}
		// The first query sets the baseline. One connection in each family follows.
		w.Ask(ask)
		for f, table := range map[addrtest.Family]*fake.Table{addrtest.IPv4: w.table, six: table} {
			addr, _ := ruleset.AddrOf(f.Addr(netip.MustParseAddr("10.96.0.21")))
			table.Connect(ruleset.Key{Map: ruleset.Services, Addr: addr, Proto: ruleset.TCP, Port: 80})
		}
		w.Advance(10 * time.Second)
		if got := w.Ask(ask).(netproxy.Connections); got.Of["default/s1"].Opened != 2 || got.Err != nil {
			t.Errorf("got %+v, want 2 connections", got)
		}
	})
}

type checks map[string]ruleset.HealthCheck

func (c checks) Set(service string, check ruleset.HealthCheck) { c[service] = check }

func withHealthCheck(s *corev1.Service) *corev1.Service {
	s.Spec.ExternalTrafficPolicy, s.Spec.HealthCheckNodePort = corev1.ServiceExternalTrafficPolicyLocal, 30100
	return s
}

func TestAnIPv6ServiceHasAHealthCheck(t *testing.T) {
	run(t, nil, func(w *world) {
		served, s := checks{}, withHealthCheck(service(1))
		w.addIPv6()
		w.config.Checks, s.Spec.ClusterIP = served, six.Text(s.Spec.ClusterIP)
		w.put(s)
		w.put(inIPv6(slice(1, 1, 2)))
		if got := served["default/s1"]; got != (ruleset.HealthCheck{Port: 30100, Local: 2}) {
			t.Errorf("got %+v, want port 30100 with two local endpoints", got)
		}
	})
}

// An agent that restarts beside kube-proxy or a similar proxy removes its Service rules, and delays no pod. Others is
// the time that a withdrawal normally waits for other nodes.
func TestAnotherProxyTakesOver(t *testing.T) {
	objects, table := newObjects(), fake.New()
	runOn(t, objects, table, nil, func(w *world) {
		w.put(withHealthCheck(service(1)))
		w.put(slice(1, 1))
		w.expectUpToDate()
	})
	runOn(t, objects, table, nil, func(w *world) {
		served := checks{}
		w.config.Env.OtherProxy, w.config.Checks, w.config.Others = true, served, time.Second
		w.put(service(2))
		w.withdraw(1)
		w.expectWithdrawn("immediately", uid(1))
		if rules := table.Rules(); len(rules.Elements)+len(rules.Chains["services"].Rules)+len(served)+len(w.children()) > 0 {
			t.Errorf("health checks %v, actors %v, rules:\n%s", served, w.children(), rules)
		}
	})
}
