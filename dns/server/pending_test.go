package server

import (
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

// An alias is an extra name for a Service, like a Docker network alias. While a headless Service has no endpoints, a
// query for its alias waits. It gets an address that arrives meanwhile, and fails if none does. The argument of Done is
// the zone's version; testZone (server_test.go) is version 1.
func TestQueryWaitsForTheFirstAddressOfAnAlias(t *testing.T) {
	s := newTestServer(t, Config{})
	e := testZone().Edit()
	meta := metav1.ObjectMeta{
		Namespace: "default", Name: "db",
		Annotations: map[string]string{dockercompat.AliasesAnnotation: "my_db"}, Labels: map[string]string{discoveryv1.LabelServiceName: "db"},
	}
	e.Service(&corev1.Service{ObjectMeta: meta, Spec: corev1.ServiceSpec{ClusterIP: "None"}})
	withoutAddress := e.Done(2)
	s.Publish(withoutAddress)
	query := func() *dns.Msg {
		return s.answer(new(dns.Msg).SetQuestion("my_db.default.svc.cluster.local.", dns.TypeA), netip.MustParseAddr("10.244.0.2"))
	}
	synctest.Test(t, func(t *testing.T) {
		if m := query(); m.Rcode != dns.RcodeNameError {
			t.Errorf("want NXDOMAIN without an address, got %v", m)
		}
		response := make(chan *dns.Msg)
		go func() { response <- query() }()
		synctest.Wait()
		e := withoutAddress.Edit()
		e.Slice(&discoveryv1.EndpointSlice{ObjectMeta: meta, Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"10.244.0.2"}}}})
		s.Publish(e.Done(3))
		if m := <-response; len(m.Answer) != 1 {
			t.Errorf("want the new address, got %v", m)
		}
	})
}
