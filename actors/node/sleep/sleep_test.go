package sleep

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/hold"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// This is the node's part of scale to zero. While a Service is Draining or Sleeping, the kernel holds (queues) its
// new connections, and the actor gives each packet a verdict. The actor also samples connections, and reports on the
// Node which Services are active, and up to which resourceVersion it has drained them.

var clusterIP = netip.MustParseAddrPort("10.96.0.20:80")

// fixture runs the actor with one Service, whose idle period is a minute. It is the actor's feed, kernel and registry.
type fixture struct {
	*actortest.Kit
	feed.Feed
	t        *testing.T
	state    *state
	node     atomic.Pointer[corev1.Node]
	changes  []feed.ObjectChange // that the actor has not read
	wake     func()
	rules    [2]rules // by family
	tables   [2]*hold.Table
	flows    map[netip.AddrPort]time.Duration // what a sample finds in conntrack
	backends map[string]time.Duration         // what it finds in the ingress proxy
	failure  error
	verdicts map[hold.Verdict]int
	writes   int

	samples     int
	sampleTakes time.Duration
}

// rules is a kernel table that has either all hold chains or none.
type rules struct {
	netproxy.Table
	holdChains []string
	holding    bool
}

func (r *rules) Read(context.Context) (ruleset.Rules, error) {
	all := ruleset.NewRules()
	if r.holding {
		for _, name := range r.holdChains {
			all.Chains[name] = ruleset.Chain{}
		}
	}
	return all, nil
}

func run(t *testing.T, phase sleep.Phase, body func(*fixture)) {
	f := &fixture{t: t, verdicts: map[hold.Verdict]int{}}
	f.node.Store(&corev1.Node{})
	for family := range f.tables {
		f.rules[family].holding = phase == sleep.Sleeping
		f.tables[family] = hold.Track(&f.rules[family], func() error { return nil })
	}
	actortest.Run(t, func() actor.Actor {
		ingress := func(context.Context) (map[string]time.Duration, error) { return f.backends, nil }
		a := New(Config{
			Kernel: mailbox.Real(), Log: f.Log(), Registry: func() *actor.PID { return f.PID("registry") }, Feed: f,
			Table6: f.tables[clusternet.IPv6], Deps: Deps{Table: f.tables[clusternet.IPv4], Packets: f, Ingress: ingress},
		})()
		f.state = a.(*sleepActor).state
		return a
	}, func(k *actortest.Kit) {
		f.Kit = k
		k.Play("registry", func(ctx actor.Context) {
			m := ctx.Message().(*command.Commit)
			f.writes++
			f.node.Store(m.Changes[0].Object.(*corev1.Node))
			ctx.Respond(&command.Committed{ID: m.ID, Results: []command.Result{{}}})
		})
		k.Start()
		f.mark(phase, "7")
		body(f)
	})
}

func (*fixture) All(...string) ([]api.Object, uint64, error)    { return nil, 0, nil }
func (f *fixture) WatchNode(func()) feed.NodeWatch              { return f }
func (f *fixture) Node() (*corev1.Node, bool, error)            { return f.node.Load(), true, nil }
func (f *fixture) Listen(func(hold.Packet)) (hold.Queue, error) { return f, nil }
func (*fixture) Close()                                         {}

func (f *fixture) Follow(_ uint64, wake func(), _ ...string) feed.Follower {
	f.wake = wake
	return f
}

func (f *fixture) Next(int) ([]feed.ObjectChange, bool, error) {
	changes := f.changes
	f.changes = nil
	return changes, false, nil
}

func (f *fixture) Idle(context.Context) (map[netip.AddrPort]time.Duration, error) {
	f.samples++
	time.Sleep(f.sampleTakes)
	return f.flows, f.failure
}

func (f *fixture) Decide(v hold.Verdict, ids []uint32) error {
	f.verdicts[v] += len(ids)
	return nil
}

// put gives a Service to the kernel's tables and to the actor.
func (f *fixture) put(svc *corev1.Service) {
	for _, family := range []clusternet.Family{clusternet.IPv4, clusternet.IPv6} {
		r := &f.rules[family]
		for _, port := range ruleset.ComputeFor(family, svc, nil, "", "").Ports {
			r.holdChains = append(r.holdChains, port.HoldChain())
		}
		f.setHolding(family, r.holding)
	}
	f.changes = append(f.changes, feed.ObjectChange{Key: api.KeyOf(svc), Object: svc})
	f.wake()
	f.Advance(0)
}

// setHolding sets whether the kernel's rules hold new connections.
func (f *fixture) setHolding(family clusternet.Family, holding bool) {
	f.rules[family].holding = holding
	if _, err := f.tables[family].Read(context.Background()); err != nil {
		f.t.Error(err)
	}
	f.Advance(0)
}

// mark sets the Service's phase and resourceVersion, as the leader does.
func (f *fixture) mark(phase sleep.Phase, version string) {
	svc := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: "web", UID: "web", ResourceVersion: version,
			Annotations: map[string]string{sleep.ServiceAnnotation: sleep.Marker{Phase: phase, After: time.Minute}.String()},
		},
		Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.20", Ports: []corev1.ServicePort{{Port: 80, NodePort: 30080}}},
	}
	f.put(svc)
}

// connect queues a connection's first packet. The same fromPort again is a retransmission.
func (f *fixture) connect(to netip.AddrPort, fromPort int) {
	f.Tell(hold.Packet{From: netip.AddrPortFrom(netip.MustParseAddr("198.51.100.1"), uint16(fromPort)), To: to})
}

// expect checks the Node's report: whether "web" is active, and the resourceVersion that is drained, or 0 for none.
func (f *fixture) expect(when string, active bool, drained uint64) {
	f.t.Helper()
	if r := sleep.ReportOf(f.node.Load()); slices.Contains(r.Active, "web") != active || r.Drained != drained {
		f.t.Errorf("%s: the report is %q, want active: %t, drained: %d", when, r, active, drained)
	}
}

// expectVerdicts checks the totals so far. A retransmission of a held packet is discarded.
func (f *fixture) expectVerdicts(released, refused, discarded int) {
	f.t.Helper()
	if v := f.verdicts; v[hold.Release] != released || v[hold.Refuse] != refused || v[hold.Discard] != discarded {
		f.t.Errorf("verdicts %v, want %d released, %d refused, %d discarded", v, released, refused, discarded)
	}
}

func TestASleepingServiceCostsNoTimerAndNoWrite(t *testing.T) {
	run(t, sleep.Sleeping, func(f *fixture) {
		for _, a := range f.Actors() {
			if len(a.Pending) > 0 {
				t.Errorf("%s waits for %v, want no timer", a.Path, a.Pending)
			}
		}
		if f.writes > 0 {
			t.Errorf("%d writes, want 0", f.writes)
		}
	})
}

func TestHeldPacketsAreReportedOnceAndReleasedWithTheRules(t *testing.T) {
	run(t, sleep.Sleeping, func(f *fixture) {
		f.connect(clusterIP, 1)
		f.connect(clusterIP, 1)
		f.connect(netip.MustParseAddrPort("192.0.2.1:30080"), 2)
		f.mark(sleep.Awake, "8")
		f.Advance(90 * time.Second)
		f.expect("while packets wait", true, 0)
		f.expectVerdicts(0, 0, 1)
		f.setHolding(clusternet.IPv4, false)
		f.expectVerdicts(2, 0, 1)
		if f.writes != 1 {
			t.Errorf("%d writes, want 1", f.writes)
		}
	})
}

func TestHeldPacketsAreBoundedInCountAndTime(t *testing.T) {
	run(t, sleep.Sleeping, func(f *fixture) {
		for i := range hold.MaxPerPort + 3 {
			f.connect(clusterIP, i)
		}
		f.Advance(hold.Timeout - time.Second)
		f.expectVerdicts(0, 3, 0)
		f.Advance(time.Second)
		f.expectVerdicts(0, hold.MaxPerPort+3, 0)
		if f.state.held.count != 0 {
			t.Errorf("%d packets are left, want 0", f.state.held.count)
		}
	})
}

// addService adds a Service whose idle period is a second, and returns its address.
func (f *fixture) addService(namespace string, number byte, phase sleep.Phase) netip.AddrPort {
	addr := netip.AddrFrom4([4]byte{10, 96, 1, number})
	svc := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: namespace, Name: fmt.Sprint("app-", number), ResourceVersion: "8",
			Annotations: map[string]string{sleep.ServiceAnnotation: sleep.Marker{Phase: phase, After: time.Second}.String()},
		},
		Spec: corev1.ServiceSpec{ClusterIP: addr.String(), Ports: []corev1.ServicePort{{Port: 80}}},
	}
	f.put(svc)
	return netip.AddrPortFrom(addr, 80)
}

func TestOneNamespaceCannotFillTheQueue(t *testing.T) {
	run(t, sleep.Sleeping, func(f *fixture) {
		for number := range byte(hold.MaxPerNode / hold.MaxPerPort) {
			to := f.addService("greedy", number, sleep.Sleeping)
			for i := range hold.MaxPerPort {
				f.connect(to, i)
			}
		}
		const refused = hold.MaxPerNode - hold.MaxPerNamespace
		f.connect(clusterIP, 1)
		f.expectVerdicts(0, refused, 0)
		f.setHolding(clusternet.IPv4, false)
		f.expectVerdicts(hold.MaxPerNamespace+1, refused, 0)
		if len(f.state.held.byNamespace) > 0 {
			t.Errorf("counts are left: %v, want none", f.state.held.byNamespace)
		}
	})
}

// The pause after a sample is pauseFactor (20) times its duration.
func TestSlowSamplesAreRareButDoNotDelayADrain(t *testing.T) {
	run(t, sleep.Awake, func(f *fixture) {
		f.sampleTakes = 100 * time.Millisecond
		f.addService("default", 1, sleep.Awake)
		f.Advance(time.Minute)
		if most := int(time.Minute / (pauseFactor * f.sampleTakes)); f.samples > most || f.samples < most/2 {
			t.Errorf("%d samples in a minute, want nearly %d", f.samples, most)
		}
		f.setHolding(clusternet.IPv4, true)
		f.mark(sleep.Draining, "9")
		f.Advance(f.sampleTakes)
		f.expect("during the pause", false, 9)
	})
}

// A packet is queued although no known rule holds connections. It is released after strayDelay (20 ms).
func TestAPacketThatOvertakesTheRulesIsReleased(t *testing.T) {
	run(t, sleep.Awake, func(f *fixture) {
		f.connect(clusterIP, 1)
		f.Advance(strayDelay)
		f.expectVerdicts(1, 0, 0)
	})
}

// The maps' values are the time since the last use. Samples are at most 10 s apart (maxSampleInterval). The two writes
// report the Service as active and then as idle.
func TestAServiceIsIdleOnePeriodAfterItsLastUse(t *testing.T) {
	run(t, sleep.Awake, func(f *fixture) {
		f.flows = map[netip.AddrPort]time.Duration{clusterIP: 0}
		f.Advance(time.Hour)
		f.expect("with an open connection", true, 0)
		f.flows, f.backends = nil, map[string]time.Duration{"default/web:http": 0}
		f.Advance(time.Hour)
		f.backends = nil
		f.Advance(time.Minute - maxSampleInterval)
		f.expect("shortly after an ingress request", true, 0)
		f.Advance(2 * maxSampleInterval)
		f.expect("after the idle period", false, 0)
		if f.writes != 2 {
			t.Errorf("%d writes, want 2", f.writes)
		}
	})
}

func TestDrainingIsConfirmedOnlyAfterTheRulesAndASample(t *testing.T) {
	run(t, sleep.Awake, func(f *fixture) {
		f.mark(sleep.Draining, "9")
		f.Advance(time.Minute)
		f.expect("before the kernel holds connections", false, 0)
		f.failure = errors.New("no conntrack")
		f.setHolding(clusternet.IPv4, true)
		f.Advance(time.Minute)
		f.expect("while samples fail", false, 0)
		f.failure, f.flows = nil, map[netip.AddrPort]time.Duration{clusterIP: 0}
		f.Advance(maxSampleInterval)
		f.expect("with a connection that slipped in", true, 9)
	})
}

func TestEachFamilyHoldsAndReleasesOnItsOwn(t *testing.T) {
	run(t, sleep.Sleeping, func(f *fixture) {
		f.setHolding(clusternet.IPv6, false)
		svc := &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{
				Namespace: "default", Name: "web", UID: "web", ResourceVersion: "8",
				Annotations: map[string]string{sleep.ServiceAnnotation: sleep.Marker{Phase: sleep.Draining, After: time.Minute}.String()},
			},
			Spec: corev1.ServiceSpec{ClusterIPs: []string{"fd77:2::14", "10.96.0.20"}, Ports: []corev1.ServicePort{{Port: 80, NodePort: 30080}}},
		}
		f.put(svc)
		f.expect("while only IPv4 holds connections", false, 0)
		f.setHolding(clusternet.IPv6, true)
		f.expect("when both do", false, 8)

		f.connect(netip.MustParseAddrPort("[fd77:2::14]:80"), 1)
		f.connect(netip.MustParseAddrPort("[2001:db8::1]:30080"), 2)
		f.expect("after IPv6 connections", true, 8)
		f.connect(clusterIP, 3)
		f.setHolding(clusternet.IPv4, false)
		f.expectVerdicts(1, 0, 0)
		f.setHolding(clusternet.IPv6, false)
		f.expectVerdicts(3, 0, 0)
	})
}
