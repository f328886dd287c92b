package sleep

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/netproxy/hold"
)

// This is the node's part of scale to zero. While a Service is Draining or Sleeping, the kernel holds (queues) its
// new connections, and the actor gives each packet a verdict. The actor also samples connections, and reports on the
// Node which Services are active, and up to which resourceVersion it has drained them.

var clusterIP = netip.MustParseAddrPort("10.96.0.20:80")

// fixture runs a state with one Service, whose idle period is a minute.
type fixture struct {
	*state
	t        *testing.T
	now      time.Time
	holding  bool                             // the kernel's rules hold new connections
	flows    map[netip.AddrPort]time.Duration // what a sample finds in conntrack
	backends map[string]time.Duration         // what it finds in the ingress proxy
	failure  error
	verdicts map[hold.Verdict]int
	writes   int

	samples     int
	sampleTakes time.Duration
}

func newFixture(t *testing.T, phase sleep.Phase) *fixture {
	f := &fixture{t: t, now: time.Unix(1000, 0), holding: phase == sleep.Sleeping, verdicts: map[hold.Verdict]int{}}
	f.state = newState([]clusternet.Family{clusternet.IPv4, clusternet.IPv6}, func(holdChain) bool { return f.holding }, netip.Addr{}, netip.Addr{})
	f.report.node = &corev1.Node{}
	f.mark(phase, "7")
	return f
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
	f.observe(api.KeyOf(svc), svc, f.now)
	f.run(nil)
}

// run carries out effects, and those that follow from them.
func (f *fixture) run(todo []effect) {
	for _, e := range append(todo, f.next(f.now)...) {
		switch e := e.(type) {
		case sendVerdict:
			f.verdicts[e.verdict] += len(e.ids)
		case sample:
			f.samples, f.now = f.samples+1, f.now.Add(f.sampleTakes)
			f.run(f.sampled(sampled{e, f.flows, f.backends, f.failure}, f.now))
		case commit:
			f.writes++
			f.report.node = e.change.Object.(*corev1.Node)
			f.run(f.reported(make([]command.Result, 1), nil))
		}
	}
}

func (f *fixture) advance(d time.Duration) {
	end := f.now.Add(d)
	for !f.timerAt.IsZero() && !f.timerAt.After(end) {
		f.now = f.timerAt
		f.run(f.tick(f.now))
	}
	f.now = end
}

// connect queues a connection's first packet. The same fromPort again is a retransmission.
func (f *fixture) connect(to netip.AddrPort, fromPort int) {
	f.run(f.holdPacket(hold.Packet{From: netip.AddrPortFrom(netip.MustParseAddr("198.51.100.1"), uint16(fromPort)), To: to}, f.now))
}

// expect checks the Node's report: whether "web" is active, and the resourceVersion that is drained, or 0 for none.
func (f *fixture) expect(when string, active bool, drained uint64) {
	f.t.Helper()
	if r := sleep.ReportOf(f.report.node); slices.Contains(r.Active, "web") != active || r.Drained != drained {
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
	if f := newFixture(t, sleep.Sleeping); !f.timerAt.IsZero() || f.writes > 0 {
		t.Errorf("timer at %v, %d writes", f.timerAt, f.writes)
	}
}

func TestHeldPacketsAreReportedOnceAndReleasedWithTheRules(t *testing.T) {
	f := newFixture(t, sleep.Sleeping)
	f.connect(clusterIP, 1)
	f.connect(clusterIP, 1)
	f.connect(netip.MustParseAddrPort("192.0.2.1:30080"), 2)
	f.mark(sleep.Awake, "8")
	f.advance(90 * time.Second)
	f.expect("while packets wait", true, 0)
	f.expectVerdicts(0, 0, 1)
	f.holding = false
	f.run(f.release(f.now))
	f.expectVerdicts(2, 0, 1)
	if f.writes != 1 {
		t.Errorf("%d writes, want 1", f.writes)
	}
}

func TestHeldPacketsAreBoundedInCountAndTime(t *testing.T) {
	f := newFixture(t, sleep.Sleeping)
	for i := range hold.MaxPerPort + 3 {
		f.connect(clusterIP, i)
	}
	f.advance(hold.Timeout - time.Second)
	f.expectVerdicts(0, 3, 0)
	f.advance(time.Second)
	f.expectVerdicts(0, hold.MaxPerPort+3, 0)
	if f.held.count != 0 {
		t.Errorf("%d packets are left, want 0", f.held.count)
	}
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
	f.observe(api.KeyOf(svc), svc, f.now)
	f.run(nil)
	return netip.AddrPortFrom(addr, 80)
}

func TestOneNamespaceCannotFillTheQueue(t *testing.T) {
	f := newFixture(t, sleep.Sleeping)
	for number := range byte(hold.MaxPerNode / hold.MaxPerPort) {
		to := f.addService("greedy", number, sleep.Sleeping)
		for i := range hold.MaxPerPort {
			f.connect(to, i)
		}
	}
	const refused = hold.MaxPerNode - hold.MaxPerNamespace
	f.connect(clusterIP, 1)
	f.expectVerdicts(0, refused, 0)
	f.holding = false
	f.run(f.release(f.now))
	f.expectVerdicts(hold.MaxPerNamespace+1, refused, 0)
	if len(f.held.byNamespace) > 0 {
		t.Errorf("counts are left: %v, want none", f.held.byNamespace)
	}
}

// The pause after a sample is pauseFactor (20) times its duration.
func TestSlowSamplesAreRareButDoNotDelayADrain(t *testing.T) {
	f := newFixture(t, sleep.Awake)
	f.sampleTakes = 100 * time.Millisecond
	f.addService("default", 1, sleep.Awake)
	f.advance(time.Minute)
	if most := int(time.Minute / (pauseFactor * f.sampleTakes)); f.samples > most || f.samples < most/2 {
		t.Errorf("%d samples in a minute, want nearly %d", f.samples, most)
	}
	f.holding = true
	f.mark(sleep.Draining, "9")
	f.expect("during the pause", false, 9)
}

// A packet is queued although no known rule holds connections. It is released after strayDelay (20 ms).
func TestAPacketThatOvertakesTheRulesIsReleased(t *testing.T) {
	f := newFixture(t, sleep.Awake)
	f.connect(clusterIP, 1)
	f.advance(strayDelay)
	f.expectVerdicts(1, 0, 0)
}

// The maps' values are the time since the last use. Samples are at most 10 s apart (maxSampleInterval). The two writes
// report the Service as active and then as idle.
func TestAServiceIsIdleOnePeriodAfterItsLastUse(t *testing.T) {
	f := newFixture(t, sleep.Awake)
	f.flows = map[netip.AddrPort]time.Duration{clusterIP: 0}
	f.advance(time.Hour)
	f.expect("with an open connection", true, 0)
	f.flows, f.backends = nil, map[string]time.Duration{"default/web:http": 0}
	f.advance(time.Hour)
	f.backends = nil
	f.advance(time.Minute - maxSampleInterval)
	f.expect("shortly after an ingress request", true, 0)
	f.advance(2 * maxSampleInterval)
	f.expect("after the idle period", false, 0)
	if f.writes != 2 {
		t.Errorf("%d writes, want 2", f.writes)
	}
}

func TestDrainingIsConfirmedOnlyAfterTheRulesAndASample(t *testing.T) {
	f := newFixture(t, sleep.Awake)
	f.mark(sleep.Draining, "9")
	f.advance(time.Minute)
	f.expect("before the kernel holds connections", false, 0)
	f.holding, f.failure = true, errors.New("no conntrack")
	f.advance(time.Minute)
	f.expect("while samples fail", false, 0)
	f.failure, f.flows = nil, map[netip.AddrPort]time.Duration{clusterIP: 0}
	f.advance(maxSampleInterval)
	f.expect("with a connection that slipped in", true, 9)
}

func TestEachFamilyHoldsAndReleasesOnItsOwn(t *testing.T) {
	f := newFixture(t, sleep.Sleeping)
	holding := map[clusternet.Family]bool{clusternet.IPv4: true}
	f.isHolding = func(c holdChain) bool { return holding[c.family] }
	svc := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: "web", UID: "web", ResourceVersion: "8",
			Annotations: map[string]string{sleep.ServiceAnnotation: sleep.Marker{Phase: sleep.Draining, After: time.Minute}.String()},
		},
		Spec: corev1.ServiceSpec{ClusterIPs: []string{"fd77:2::14", "10.96.0.20"}, Ports: []corev1.ServicePort{{Port: 80, NodePort: 30080}}},
	}
	f.observe(api.KeyOf(svc), svc, f.now)
	f.run(nil)
	f.expect("while only IPv4 holds connections", false, 0)
	holding[clusternet.IPv6] = true
	f.run(f.release(f.now))
	f.expect("when both do", false, 8)

	f.connect(netip.MustParseAddrPort("[fd77:2::14]:80"), 1)
	f.connect(netip.MustParseAddrPort("[2001:db8::1]:30080"), 2)
	f.expect("after IPv6 connections", true, 8)
	f.connect(clusterIP, 3)
	holding[clusternet.IPv4] = false
	f.run(f.release(f.now))
	f.expectVerdicts(1, 0, 0)
	holding[clusternet.IPv6] = false
	f.run(f.release(f.now))
	f.expectVerdicts(3, 0, 0)
}
