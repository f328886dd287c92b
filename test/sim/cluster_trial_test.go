package sim

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/addresses"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	nodeaddresses "github.com/troupe-sh/troupe/actors/node/addresses"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// TestHangingTrial simulates an upgrade whose new agent hangs throughout its trial, the period before the rollback.
// The node holds a floating address (a virtual IP), and the leader can change meanwhile. Neither the address's lease
// nor the node's may expire, and no pod may be evicted. A run of many seeds uses every eighth.
func TestHangingTrial(t *testing.T) {
	Run(t, func(w *World) {
		if *oneSeed == 0 && w.Seed()%8 != 0 {
			return
		}
		// Three servers and two workers (cluster_test.go) run without random elections, message loss or long stalls.
		// The node's lease permits it to run at-most-once pods, and normally lasts 15 seconds.
		f := newFiveNodes(w)
		f.group.stable = true
		w.Stall, w.Wire.Loss, f.user.atMostOnce = 300*time.Millisecond, 0, w.Rand().IntN(2) == 0
		subnet := f.addFloatingAddresses()
		f.start()
		w.Run(20 * time.Second) // so that the worker nodes get addresses too
		for range 3 {
			f.user.createController()
		}
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			f.user.create(&corev1.Service{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
				Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: []corev1.ServicePort{{Port: 80}}},
			}, desired{})
		}
		w.Run(20 * time.Second)
		allocations := floating.Read(f.hub()).Allocations
		if len(allocations) != 6 {
			w.Failf("the API and five Services have the addresses %v", allocations)
		}
		m, pods := f.member(pick(w, allocations).Node), f.hub().List("pods", "")
		node := func() *corev1.Node { return f.user.get(api.Key{Resource: "nodes", Name: m.name}).(*corev1.Node) }
		m.startTrial(90 * time.Second)
		w.AfterFunc(w.between(0, time.Minute), func() {
			if l := f.group.leader; l != nil && w.Rand().IntN(2) == 0 {
				l.stepDown()
			}
		})
		w.AfterFunc(time.Minute, m.start) // the rollback
		w.Run(5 * time.Second)            // the API's address is moving
		dropped := func(a floating.Allocation) bool { return !subnet.responds(a.Address) }
		if w.Until(90*time.Second, func() bool {
			return slices.ContainsFunc(allocations, dropped) || !m.lease.valid() || nodecondition.IsUnreachable(node())
		}) {
			w.Failf("during the trial of %s: an address was dropped: %t; the node's lease is valid: %t; Ready is %s",
				m.name, slices.ContainsFunc(allocations, dropped), m.lease.valid(), nodecondition.Ready(node()).Status)
		}
		for _, before := range pods {
			pod := reconcile.Object(before).(*corev1.Pod)
			if after := f.user.get(before.Key); pod.Status.Phase == corev1.PodRunning && (after == nil || after.GetDeletionTimestamp() != nil) {
				w.Failf("%s was evicted from %s during the trial of %s", before.Key, pod.Spec.NodeName, m.name)
			}
		}

		f.updateNode(m.name, func(n *corev1.Node) { delete(n.Annotations, liveness.UpgradeAnnotation) })
		// A grant assigns a floating address to a node for LeaseSeconds. The trial's long leases must become short
		// again. A normal lease lasts at most 8 seconds: the node failure timeout and a margin, of 4 seconds each.
		extended := func(g floating.Grant) bool { return g.LeaseSeconds > 10 }
		if !w.Until(time.Minute, func() bool { return !slices.ContainsFunc(floating.GrantsOf(node()), extended) }) {
			w.Failf("after its trial, %s still has the grants %v", m.name, floating.GrantsOf(node()))
		}
	})
}

// startTrial takes the steps of package agent/upgrade up to the old agent's exit. It announces the trial, and waits for
// a lease that covers it to within three heartbeats (liveness.Every).
func (m *member) startTrial(timeout time.Duration) {
	m.five.updateNode(m.name, func(n *corev1.Node) { n.Annotations[liveness.UpgradeAnnotation] = timeout.String() })
	if !m.w.Until(time.Minute, func() bool {
		own := reconcile.Lookup(m.localHub())(api.Key{Resource: "nodes", Name: m.name}).(*corev1.Node)
		return liveness.UpgradeTimeout(own) > 0 && m.lease.until-m.w.now >= timeout-3*liveness.Every
	}) {
		m.w.Failf("the lease of %s was not extended", m.name)
	}
	if _, err := m.ask(m.host.System.NewLocalPID(actors.AddressesPath), floating.HandOver{Because: floating.Restarting}, 20*time.Second); err != nil {
		m.w.Failf("%s hands over its addresses: %v", m.name, err)
	}
	m.kill()
}

// subnet has the kernels of all nodes. Every node responds to probes.
type subnet []*leasingKernel

func (f *fiveNodes) addFloatingAddresses() (s subnet) {
	for range f.members {
		s = append(s, &leasingKernel{w: f.w, expiry: map[netip.Addr]time.Duration{}})
	}
	for i, m := range f.members {
		kernel, pool := func(netip.Addr) nodeaddresses.Network { return s[i] }, ""
		if m.server != nil {
			pool = "192.0.2.200-192.0.2.209"
		}
		m.features = agent.Features{builtin.FloatingAddresses(addresses.Host{Prober: s, APIPort: 7420}, kernel, pool)}
	}
	return s
}

// responds reports whether a is a node's own address, 192.0.2.1 to 192.0.2.5, or a floating address that a node holds.
func (s subnet) responds(a netip.Addr) bool {
	isNode := int(a.As4()[3]) <= len(s)
	return isNode || slices.ContainsFunc(s, func(k *leasingKernel) bool { return k.expiry[a] > k.w.now })
}

func (s subnet) Probe(_ context.Context, targets []netip.Addr) (map[netip.Addr]floating.ProbeResult, error) {
	results := map[netip.Addr]floating.ProbeResult{}
	for _, a := range targets {
		results[a] = floating.ProbeResult{Subnet: netip.MustParsePrefix("192.0.2.0/24"), Answered: s.responds(a)}
	}
	return results, nil
}

// leasingKernel drops a floating address when its lease expires.
type leasingKernel struct {
	w      *World
	expiry map[netip.Addr]time.Duration
}

func (k *leasingKernel) Held(context.Context) ([]netip.Addr, error) {
	maps.DeleteFunc(k.expiry, func(_ netip.Addr, at time.Duration) bool { return at <= k.w.now })
	return slices.SortedFunc(maps.Keys(k.expiry), netip.Addr.Compare), nil
}

func (k *leasingKernel) Hold(_ context.Context, grants []floating.Grant) error {
	clear(k.expiry)
	for _, g := range grants {
		k.expiry[g.Address] = k.w.now + time.Duration(g.LeaseSeconds)*time.Second
	}
	return nil
}

func (*leasingKernel) Announce(context.Context, []floating.Claim) error { return nil }

func (*leasingKernel) Watch(func()) (stop func()) { return func() {} }

func (*leasingKernel) Claims() []floating.Claim { return nil }
