package zone

import (
	"strings"
	"testing"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

// An alias is an extra name for a Service, like a Docker network alias. Aliases exist only below the Service's
// namespace, hide no name that Kubernetes defines, and follow its changes. The helpers (zone_test.go) create Services
// in default, and NoService deletes one. "pending" marks a Service with aliases that has no endpoints yet.
func TestServiceAliases(t *testing.T) {
	e := New(options()).Edit()
	add := func(s *corev1.Service, aliases string) {
		s.Annotations = map[string]string{dockercompat.AliasesAnnotation: aliases}
		e.Service(s)
	}
	add(clusterIPService("a", "10.96.1.1"), "outdated")
	add(clusterIPService("a", "10.96.1.1"), "My_DB, 1.example.test, shared, b, x.b, plain, b.default, b.default.svc.cluster.local")
	add(clusterIPService("b", "10.96.1.2"), "shared")
	add(clusterIPService("c", "10.96.1.3"), "shared")
	e.NoService("default", "c")
	add(headless("plain"), "")
	add(headless("starting"), "no_address")
	// The aliases b and plain lose to the Services of those names. The two that start with "b.default" are ignored,
	// because a pod's search path would find them before the Service b.
	z := e.Done(1)
	for name, want := range map[string]string{
		"my_Db.default": "10.96.1.1", "1.example.test.default": "10.96.1.1", "x.b.default": "10.96.1.1",
		"shared.default": "10.96.1.1 10.96.1.2", "b.default": "10.96.1.2",
		"starting.default": "pending", "no_address.default": "pending",
		"my_db.other": "", "outdated.default": "", "plain.default": "", "example.test.default": "",
		"b.default.default": "", "b.default.svc.cluster.local.default": "",
	} {
		a, _ := z.Lookup(name+".svc.cluster.local.", dns.TypeA)
		var got []string
		for _, r := range a.Answer {
			got = append(got, r.(*dns.A).A.String())
		}
		if a.Pending && len(a.Ns) == 0 { // a SOA record would allow caching
			got = append(got, "pending")
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s resolves to %q, want %q", name, got, want)
		}
	}
}
