package proxy_test

import (
	"net/netip"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/mesh"
)

// sites fakes the WireGuard mesh's view of which private networks are at this node's site (Local) or at another
// (Remote).
type sites struct {
	initial mesh.Sites
	set     func(mesh.Sites)
}

func (s *sites) WatchSites(changed func(mesh.Sites)) func() {
	s.set = changed
	changed(s.initial)
	return func() {}
}

// A private address at another site may belong to an unrelated host here, so the Service's external addresses get rules
// only at their own site. The cluster IP always does. The helpers are in proxy_test.go. service(1) has the cluster IP
// 10.96.0.21, and slice(1, 1) gives it the backend 10.64.0.1. put(o, true) stores an object.
func TestAnotherSitesAddressesAreNotForwarded(t *testing.T) {
	run(t, nil, func(w *world) {
		networks := []netip.Prefix{netip.MustParsePrefix("10.0.0.3/8")} // which includes the cluster IP
		source := &sites{initial: mesh.Sites{Remote: networks}}
		w.config.Sites = source
		svc := service(1)
		svc.Spec.Type, svc.Spec.ExternalIPs = corev1.ServiceTypeLoadBalancer, []string{"10.0.0.200"}
		svc.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "10.0.0.3"}}
		w.objects.put(svc, true)
		w.objects.put(slice(1, 1), true)
		w.Start()
		w.expectUpToDate() // only the cluster IP

		source.set(mesh.Sites{Local: networks})
		w.Advance(0)
		want := []string{"10.0.0.200 → [10.64.0.1]", "10.0.0.3 → [10.64.0.1]", "10.96.0.21 → [10.64.0.1]"}
		if got := formatTable(w.table.Rules()); !slices.Equal(got, want) {
			t.Errorf("at the same site, the table has %q", got)
		}
	})
}
