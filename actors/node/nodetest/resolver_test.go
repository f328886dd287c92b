package nodetest_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/actors/node/resolver"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/dns/fake"
	"github.com/troupe-sh/troupe/dns/zone"
)

// The resolver actor builds the zone of the node's DNS server from Services and EndpointSlices. In the test cluster
// (nodetest.go), that server is 10.96.0.10, and names itself ns.dns.cluster.local.

func webService(ip string) *corev1.Service {
	return &corev1.Service{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Service"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeClusterIP, ClusterIP: ip, ClusterIPs: []string{ip}, Ports: []corev1.ServicePort{{Name: "http", Port: 80, Protocol: corev1.ProtocolTCP}}},
	}
}

func endpoints(name string, addrs ...string) *discoveryv1.EndpointSlice {
	s := &discoveryv1.EndpointSlice{
		TypeMeta:    metav1.TypeMeta{APIVersion: "discovery.k8s.io/v1", Kind: "EndpointSlice"},
		ObjectMeta:  metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: "web"}},
		AddressType: discoveryv1.AddressTypeIPv4,
	}
	for _, a := range addrs {
		s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{Addresses: []string{a}})
	}
	return s
}

// expectDNS compares the node's DNS response with want, which is "" for a name that does not exist.
func expectDNS(t *testing.T, w *nodetest.World, name string, qtype uint16, want string) {
	t.Helper()
	a, own := w.DNS.Zone().Lookup(name, qtype)
	if !own {
		t.Fatalf("%s is not the cluster's", name)
	}
	var words []string
	for _, r := range a.Answer {
		words = append(words, strings.TrimPrefix(r.String(), r.Header().String()))
	}
	if got := strings.Join(words, " "); got != want || (a.Rcode == dns.RcodeNameError) != (want == "") {
		t.Errorf("%s: %s %q, want %q", name, dns.RcodeToString[a.Rcode], got, want)
	}
}

const (
	dnsName     = "web.default.svc.cluster.local."
	reverseName = "7.0.244.10.in-addr.arpa."
)

func TestDNSRecordsFollowTheirObjects(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		expectDNS(t, w, "ns.dns.cluster.local.", dns.TypeA, "10.96.0.10")
		expectDNS(t, w, dnsName, dns.TypeA, "")
		w.Create(webService("None"))
		w.Create(endpoints("web-1", "10.244.0.7"))
		w.Advance(time.Second)
		expectDNS(t, w, dnsName, dns.TypeA, "10.244.0.7")
		expectDNS(t, w, reverseName, dns.TypePTR, "10-244-0-7."+dnsName)
		w.Create(endpoints("web-2", "10.244.0.8"))
		w.Advance(time.Second)
		expectDNS(t, w, dnsName, dns.TypeA, "10.244.0.7 10.244.0.8")
		w.Delete(api.KeyOf(endpoints("web-1")))
		w.Advance(time.Second)
		expectDNS(t, w, dnsName, dns.TypeA, "10.244.0.8")
		expectDNS(t, w, reverseName, dns.TypePTR, "")
		w.Delete(api.KeyOf(endpoints("web-2")))
		w.Delete(api.KeyOf(webService("None")))
		w.Advance(time.Second)
		expectDNS(t, w, dnsName, dns.TypeA, "")
	})
}

func TestDNSSurvivesActorAndAgentRestarts(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Create(webService("None"))
		w.Create(endpoints("web-1", "10.244.0.7"))
		w.Advance(time.Second)
		before := w.DNS.Zone()
		w.Crash("node/resolver")
		expectDNS(t, w, dnsName, dns.TypeA, "10.244.0.7")
		w.Advance(time.Second)
		if w.DNS.Zone() == before {
			t.Error("no new zone after the failure")
		}
		w.Delete(api.KeyOf(endpoints("web-1")))
		w.Advance(time.Second)
		expectDNS(t, w, dnsName, dns.TypeA, "")
		w.StopAgent()
		w.Create(endpoints("web-2", "10.244.0.8"))
		w.StartAgent()
		w.Advance(time.Second)
		expectDNS(t, w, dnsName, dns.TypeA, "10.244.0.8")
	})
}

// laggingFeed is a source of objects whose watches fail with ErrGone, like a Kubernetes watch with 410 Gone.
type laggingFeed struct {
	wake    func()
	changed bool
	closed  int
}

func (b *laggingFeed) All(...string) ([]api.Object, uint64, error) {
	if b.changed {
		return []api.Object{webService("10.96.0.7")}, 9, nil
	}
	return nil, 1, nil
}

func (b *laggingFeed) Follow(_ uint64, wake func(), _ ...string) feed.Follower {
	b.wake = wake
	return b
}

func (b *laggingFeed) Next(int) ([]feed.ObjectChange, bool, error) {
	return nil, false, fmt.Errorf("forgotten: %w", journal.ErrGone)
}

func (b *laggingFeed) Close() { b.closed++ }

func TestTheResolverRelistsAfterFallingBehind(t *testing.T) {
	b, d := &laggingFeed{}, &fake.Server{}
	actortest.Run(t, resolver.New(resolver.Config{
		Feed: b, DNS: d, Zone: zone.Options{Domain: "cluster.local"},
	}), func(k *actortest.Kit) {
		k.Start()
		first := b.wake
		b.changed = true
		first()
		k.Advance(0)
		if a, _ := d.Zone().Lookup(dnsName, dns.TypeA); len(a.Answer) != 1 {
			t.Errorf("got %+v, want the record from a new list", a)
		}
		if b.closed != 1 {
			t.Errorf("%d followers were closed, want 1", b.closed)
		}
		zone := d.Zone()
		first() // a late notification from the first watch
		k.Advance(0)
		if d.Zone() != zone {
			t.Error("a closed watch caused a new zone")
		}
	})
	if b.closed != 2 {
		t.Errorf("%d followers were closed in the end, want 2", b.closed)
	}
}
