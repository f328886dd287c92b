package sim

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// TestSiteOutage cuts off a site with one server, which can be the leader, and one worker. A short
// outage must cost nothing. In a long one the lease is shortened, and no pod may run twice. A run
// of many seeds uses every eighth.
func TestSiteOutage(t *testing.T) {
	Run(t, func(w *World) {
		if *oneSeed == 0 && w.Seed()%8 != 0 {
			return
		}
		// n1 to n3 are servers, and n4 and n5 workers (cluster_test.go). Random elections, message loss and long stalls
		// are turned off, so that the outage is the only fault.
		f := newFiveNodes(w)
		f.group.stable = true
		w.Stall, w.Wire.Loss, f.user.atMostOnce = 300*time.Millisecond, 0, w.Rand().IntN(3) > 0
		f.start()
		site := []string{pick(w, f.members[:3]).name, "n4"} // the first three members are the servers
		f.announceSites(site)
		for range 3 {
			f.user.createController()
		}
		w.Run(30 * time.Second)

		changeLeader := func() {
			if l := f.group.leader; l != nil && w.Rand().IntN(2) == 0 {
				l.stepDown()
			}
		}
		hasLapsed := func() bool {
			return slices.ContainsFunc(f.members, func(m *member) bool { return !m.lease.valid() })
		}
		// The short outage. A lease permits a node to run at-most-once pods, and lasts 90 seconds at another site.
		pods := f.hub().List("pods", "")
		f.cutSite(site, true)
		w.AfterFunc(w.between(time.Second, 35*time.Second), changeLeader)
		w.AfterFunc(30*time.Second, func() { f.cutSite(site, false) })
		if w.Until(2*time.Minute, hasLapsed) {
			w.Failf("a lease expired in a short outage of %v", site)
		}
		for _, before := range pods {
			pod := reconcile.Object(before).(*corev1.Pod)
			if after := f.user.get(before.Key); pod.Status.Phase == corev1.PodRunning && (after == nil || after.GetDeletionTimestamp() != nil) {
				w.Failf("%s was evicted from %s in a short outage of %v", before.Key, pod.Spec.NodeName, site)
			}
		}

		// The long outage. n4 may still hold an earlier, longer lease, which the leader must wait out.
		f.updateNode("n4", func(n *corev1.Node) { n.Annotations[liveness.LeaseAnnotation] = "5s" })
		w.Run(w.between(time.Second, 100*time.Second))
		f.cutSite(site, true)
		changeAt := w.now + w.between(0, time.Minute)
		w.AfterFunc(changeAt-w.now, changeLeader)
		hasEnded := func() bool {
			return f.user.get(api.Key{Resource: "nodes", Name: "n4"}).GetAnnotations()[liveness.LeaseEnded] != ""
		}
		// The limit allows a new leader to begin the wait of 90 seconds again.
		if !w.Until(4*time.Minute, hasEnded) || f.member("n4").lease.valid() {
			w.Failf("the leader has ended the lease of n4: %t; it is valid on the node: %t", hasEnded(), f.member("n4").lease.valid())
		}
		w.Run(20 * time.Second)
		f.cutSite(site, false)
		w.Run(max(changeAt-w.now, 0)) // wait for changeLeader, because settle expects a stable leader
		f.updateNode("n4", func(n *corev1.Node) { delete(n.Annotations, liveness.LeaseAnnotation) })
		f.user.quiesce()
		f.settle()
	})
}

func (f *fiveNodes) updateNode(name string, change func(*corev1.Node)) {
	f.user.update(api.Key{Resource: "nodes", Name: name}, func(o api.Object) { change(o.(*corev1.Node)) }, func(*desired) {})
}

// announceSites writes what the nodes of two sites publish in a mesh. Nearby lists the servers at the node's own site,
// from which the leader learns which nodes are at another site. The WireGuard key, port and MTU are placeholders.
func (f *fiveNodes) announceSites(site []string) {
	f.w.Run(5 * time.Second)
	for _, m := range f.members {
		a := mesh.Announcement{PublicKey: mesh.Key{1}, Port: 51820, MTU: 1420}
		for _, server := range f.members[:3] {
			if server != m && slices.Contains(site, server.name) == slices.Contains(site, m.name) {
				a.Nearby = append(a.Nearby, server.name)
			}
		}
		f.updateNode(m.name, func(n *corev1.Node) {
			n.Annotations[mesh.Annotation] = a.String()
			n.Annotations[api.AddressAnnotation] = netip.AddrPortFrom(mesh.Address(mesh.PodCIDR(n)), 7420).String()
		})
	}
}

func (f *fiveNodes) cutSite(site []string, cut bool) {
	for _, inside := range site {
		for _, m := range f.members {
			if !slices.Contains(site, m.name) {
				f.w.Cut(inside, m.name, cut)
			}
		}
	}
}
