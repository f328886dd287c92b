package zone

import (
	"flag"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A Zone is immutable, and Edit starts its next version. Service and Slice add or replace an object, and NoService and
// NoSlice delete one. The argument of Done becomes the SOA serial number.

var update = flag.Bool("update", false, "regenerate the golden file")

func options() Options {
	return Options{
		Domain: "cluster.local", Server: netip.MustParseAddr("10.96.0.10"),
		Own: []netip.Prefix{netip.MustParsePrefix("10.96.0.0/16"), netip.MustParsePrefix("10.244.0.0/16"), netip.MustParsePrefix("fd77:1::/56"), netip.MustParsePrefix("fd77:2::/112"), {}},
	}
}

func serviceWith(name string, change func(*corev1.ServiceSpec)) *corev1.Service {
	s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}}
	change(&s.Spec)
	return s
}

func clusterIPService(name, ip string, ports ...corev1.ServicePort) *corev1.Service {
	return serviceWith(name, func(s *corev1.ServiceSpec) { s.ClusterIP, s.ClusterIPs, s.Ports = ip, []string{ip}, ports })
}

func headless(name string) *corev1.Service {
	return serviceWith(name, func(s *corev1.ServiceSpec) { s.ClusterIP, s.ClusterIPs = "None", []string{"None"} })
}

func externalNameService(name, target string) *corev1.Service {
	return serviceWith(name, func(s *corev1.ServiceSpec) { s.Type, s.ExternalName = corev1.ServiceTypeExternalName, target })
}

// slice returns an EndpointSlice of service. Ports are written as 80/TCP or http:80/TCP.
func slice(service, name string, ports []string, endpoints ...discoveryv1.Endpoint) *discoveryv1.EndpointSlice {
	s := &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: service}},
		Endpoints:  endpoints,
	}
	for _, text := range ports {
		name, rest, named := strings.Cut(text, ":")
		if !named {
			name, rest = "", text
		}
		var number int32
		var protocol string
		if _, err := fmt.Sscanf(rest, "%d/%s", &number, &protocol); err != nil {
			panic(err)
		}
		s.Ports = append(s.Ports, discoveryv1.EndpointPort{Name: &name, Port: &number, Protocol: new(corev1.Protocol(protocol))})
	}
	return s
}

func endpoint(addr string) discoveryv1.Endpoint {
	return discoveryv1.Endpoint{Addresses: []string{addr}}
}

func withHostname(addr, hostname string) discoveryv1.Endpoint {
	e := endpoint(addr)
	e.Hostname = &hostname
	return e
}

func unready(e discoveryv1.Endpoint) discoveryv1.Endpoint {
	e.Conditions.Ready = new(false)
	return e
}

// testZone returns a zone with every kind of Service and endpoint.
func testZone() *Zone {
	e := New(options()).Edit()
	e.Namespace("default")
	e.Namespace("empty")
	e.Service(clusterIPService("web", "10.96.1.1", corev1.ServicePort{Name: "http", Port: 80}, corev1.ServicePort{Name: "dns", Port: 53, Protocol: corev1.ProtocolUDP}, corev1.ServicePort{Name: "dns-tcp", Port: 53}))
	e.Slice(slice("web", "web-1", []string{"http:8080/TCP"}, endpoint("10.244.0.5"), unready(endpoint("10.244.0.6"))))
	e.Service(clusterIPService("plain", "10.96.1.2", corev1.ServicePort{Port: 6379}))
	e.Service(serviceWith("pending", func(s *corev1.ServiceSpec) { s.Ports = []corev1.ServicePort{{Name: "http", Port: 80}} }))
	e.Service(serviceWith("dual", func(s *corev1.ServiceSpec) {
		s.ClusterIP, s.ClusterIPs = "10.96.1.3", []string{"10.96.1.3", "fd00::1:3"}
	}))
	e.Service(headless("db"))
	e.Slice(slice("db", "db-2", []string{"sql:5432/TCP"}, withHostname("10.244.0.8", "db-1"), unready(withHostname("10.244.0.9", "db-2"))))
	e.Slice(slice("db", "db-1", []string{"sql:5432/TCP", "1234/UDP"}, withHostname("10.244.0.7", "db-0"), endpoint("10.244.0.10"), endpoint("fd00::7")))
	both := clusterIPService("both", "fd77:2::4", corev1.ServicePort{Name: "http", Port: 80})
	both.Spec.ClusterIPs = append(both.Spec.ClusterIPs, "10.96.1.4")
	e.Service(both)
	e.Service(clusterIPService("six", "fd77:2::5", corev1.ServicePort{Port: 80}))
	e.Service(headless("peers"))
	e.Slice(slice("peers", "peers-4", []string{"gossip:7000/TCP"}, withHostname("10.244.3.7", "p-0")))
	e.Slice(slice("peers", "peers-6", []string{"gossip:7000/TCP"}, withHostname("fd77:1:0:3::7", "p-0"), endpoint("fd77:1:0:4::"), unready(withHostname("fd77:1:0:3::8", "p-1"))))
	e.Service(headless("portless"))
	e.Slice(slice("portless", "portless-1", nil, endpoint("10.244.0.14")))
	e.Service(headless("starting"))
	e.Slice(slice("starting", "starting-1", []string{"80/TCP"}, unready(withHostname("10.244.0.11", "s-0"))))
	eager := headless("eager")
	eager.Spec.PublishNotReadyAddresses = true
	e.Service(eager)
	e.Slice(slice("eager", "eager-1", []string{"80/TCP"}, unready(withHostname("10.244.0.12", "e-0"))))
	e.Slice(slice("nobody", "nobody-1", []string{"80/TCP"}, endpoint("10.244.0.13")))
	e.Service(externalNameService("site", "WWW.example.com"))
	e.Service(externalNameService("other", "site.default.svc.cluster.local"))
	e.Service(externalNameService("toweb", "web.default.svc.cluster.local."))
	e.Service(externalNameService("dangling", "none.default.svc.cluster.local"))
	e.Service(externalNameService("digits", "192.0.2.1"))
	e.Service(externalNameService("self", "self.default.svc.cluster.local"))
	e.Service(externalNameService("ring-a", "ring-b.default.svc.cluster.local"))
	e.Service(externalNameService("ring-b", "ring-a.default.svc.cluster.local"))
	for i := range maxAliases + 1 {
		e.Service(externalNameService(fmt.Sprintf("chain-%d", i), fmt.Sprintf("chain-%d.default.svc.cluster.local", i+1)))
	}
	return e.Done(7)
}

// The golden file lists each query with its response, for review.
func TestAnswers(t *testing.T) {
	z := testZone()
	const file = "testdata/answers.txt"
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	for line := range strings.Lines(string(want)) {
		if question, ok := strings.CutPrefix(line, "? "); ok {
			fields := strings.Fields(question)
			fmt.Fprintf(&b, "? %s\n%s", strings.Join(fields, " "), formatLookup(z, fields[0], dns.StringToType[fields[1]]))
		} else if strings.HasPrefix(line, "#") || line == "\n" {
			b.WriteString(line)
		}
	}
	if *update {
		if err := os.WriteFile(file, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if d := cmp.Diff(string(want), b.String()); d != "" {
		t.Errorf("-want +got (-update regenerates the file):\n%s", d)
	}
}

// formatLookup returns a response in the format of the golden file.
func formatLookup(z *Zone, name string, qtype uint16) string {
	a, ok := z.Lookup(name, qtype)
	if !ok {
		return "  outside the zone\n"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "  %s\n", dns.RcodeToString[a.Rcode])
	for _, section := range []struct {
		name    string
		records []dns.RR
	}{{"", a.Answer}, {"authority: ", a.Ns}, {"additional: ", a.Extra}} {
		for _, r := range section.records {
			fmt.Fprintf(&b, "  %s%s\n", section.name, strings.ReplaceAll(r.String(), "\t", " "))
		}
	}
	if a.Alias != "" {
		fmt.Fprintf(&b, "  then forward %s\n", a.Alias)
	}
	return b.String()
}

func TestEditDoesNotChangeEarlierVersions(t *testing.T) {
	const name = "db.default.svc.cluster.local."
	z := testZone()
	before := formatLookup(z, name, dns.TypeA)
	e := z.Edit()
	e.NoSlice("default", "db-1")
	e.NoSlice("default", "db-2")
	after := e.Done(8)
	if now := formatLookup(z, name, dns.TypeA); now != before {
		t.Errorf("the earlier version changed from\n%sto\n%s", before, now)
	}
	if a, _ := after.Lookup(name, dns.TypeA); a.Rcode != dns.RcodeNameError {
		t.Errorf("want NXDOMAIN without endpoints, got %s", formatLookup(after, name, dns.TypeA))
	}
	if ptr := formatLookup(after, "7.0.244.10.in-addr.arpa.", dns.TypePTR); strings.Contains(ptr, "db-0") {
		t.Errorf("a deleted endpoint still has a PTR record:\n%s", ptr)
	}
}

// An EndpointSlice can move to another Service, and an address to another endpoint.
func TestSliceMovesToAnotherService(t *testing.T) {
	e := testZone().Edit()
	moved := slice("eager", "db-1", []string{"80/TCP"}, withHostname("10.244.0.7", "moved"))
	e.Slice(moved)
	z := e.Done(9)
	for question, want := range map[string]string{
		"moved.eager.default.svc.cluster.local.": "10.244.0.7",
		"db-0.db.default.svc.cluster.local.":     "NXDOMAIN",
	} {
		if got := formatLookup(z, question, dns.TypeA); !strings.Contains(got, want) {
			t.Errorf("%s: %s lacks %s", question, got, want)
		}
	}
	if got := formatLookup(z, "7.0.244.10.in-addr.arpa.", dns.TypePTR); !strings.Contains(got, "PTR moved.eager.") || strings.Contains(got, "db-0") {
		t.Errorf("want only the PTR record of the new endpoint, got\n%s", got)
	}
}

// dumpZone returns the responses to a fixed set of queries, for comparing zones.
func dumpZone(z *Zone) string {
	var b strings.Builder
	for _, name := range []string{"a", "b", "c"} {
		apex := name + ".default.svc.cluster.local."
		for _, prefix := range []string{"", "h.", "10-244-0-1.", "_p._tcp.", "_tcp."} {
			for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA, dns.TypeSRV, dns.TypeANY} {
				fmt.Fprintf(&b, "%s%s %d\n%s", prefix, apex, qtype, formatLookup(z, prefix+apex, qtype))
			}
		}
	}
	for i := range 4 {
		for _, net := range []string{"244", "96"} {
			name := fmt.Sprintf("%d.0.%s.10.in-addr.arpa.", i, net)
			fmt.Fprintf(&b, "%s\n%s", name, formatLookup(z, name, dns.TypePTR))
		}
	}
	return b.String()
}

// FuzzEdit compares an incrementally edited zone with one that is built from the final objects. Each pair of bytes is
// one edit: the first selects the operation, and the second the names and addresses.
func FuzzEdit(f *testing.F) {
	f.Add([]byte{0, 1, 9, 17, 40, 3, 80, 200, 5, 6, 7, 250, 31, 12})
	f.Add([]byte("a service that comes after its slices, and goes before them"))
	f.Fuzz(func(t *testing.T, script []byte) {
		services, endpointSlices := map[string]*corev1.Service{}, map[string]*discoveryv1.EndpointSlice{}
		z := New(options())
		e := z.Edit()
		for i := 0; i+1 < len(script); i += 2 {
			op, v := script[i], script[i+1]
			name, other := string('a'+rune(v%3)), string('a'+rune(v/3%3))
			switch op % 8 {
			case 0, 1:
				ip := []string{"None", "", fmt.Sprintf("10.96.0.%d", v/9%4)}[op/8%3]
				s := clusterIPService(name, ip, corev1.ServicePort{Name: "p", Port: int32(v) + 1})
				s.Spec.PublishNotReadyAddresses = op&128 != 0
				services[name] = s
				e.Service(s)
			case 2:
				services[name] = externalNameService(name, other+".default.svc.cluster.local")
				e.Service(services[name])
			case 3:
				delete(services, name)
				e.NoService("default", name)
			case 4, 5, 6:
				var endpoints []discoveryv1.Endpoint
				for n := range op / 8 % 4 {
					one := endpoint(fmt.Sprintf("10.244.0.%d", (v/9+n)%4))
					if v&1 != 0 {
						one = withHostname(one.Addresses[0], "h")
					}
					if op&64 != 0 && n == 0 {
						one = unready(one)
					}
					endpoints = append(endpoints, one)
				}
				s := slice(other, "slice-"+name, []string{"p:80/TCP"}, endpoints...)
				endpointSlices[s.Name] = s
				e.Slice(s)
			case 7:
				delete(endpointSlices, "slice-"+name)
				e.NoSlice("default", "slice-"+name)
			}
			if v&64 != 0 { // query between edits, because records are built lazily
				z = e.Done(1)
				dumpZone(z)
				e = z.Edit()
			}
		}
		fresh := New(options()).Edit()
		for _, s := range endpointSlices {
			fresh.Slice(s)
		}
		for _, s := range services {
			fresh.Service(s)
		}
		got, want := dumpZone(e.Done(1)), dumpZone(fresh.Done(1))
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("-built from scratch +edited:\n%s", d)
		}
		if len(services)+len(endpointSlices) == 0 {
			if left := treesOf(e.Done(1)); left.services.Len()+left.slices.Len()+left.reverse.Len() != 0 {
				t.Errorf("an empty zone retains %d services, %d slices, %d addresses", left.services.Len(), left.slices.Len(), left.reverse.Len())
			}
		}
	})
}

// FuzzLookup checks that every response can be encoded and is about the queried name.
func FuzzLookup(f *testing.F) {
	for _, name := range []string{
		".", "cluster.local.", "a.b.c.d.e.svc.cluster.local.", "1-2-3-4.default.pod.cluster.local.", "--.default.pod.cluster.local.",
		"db-0.db.default.SVC.cluster.local.", `x\.svc.cluster.local.`, "in-addr.arpa.", "1.96.10.in-addr.arpa.", "0.1.2.3.4.5.in-addr.arpa.",
		"7." + strings.Repeat("0.", 29) + "d.f.ip6.arpa.", "ring-a.default.svc.cluster.local.",
	} {
		for _, qtype := range []uint16{dns.TypeA, dns.TypePTR, dns.TypeSRV, dns.TypeANY, dns.TypeCNAME} {
			f.Add(name, qtype)
		}
	}
	z := testZone()
	f.Fuzz(func(t *testing.T, name string, qtype uint16) {
		if _, ok := dns.IsDomainName(name); !ok {
			return
		}
		name = dns.Fqdn(name)
		a, ok := z.Lookup(name, qtype)
		if !ok {
			return
		}
		if len(a.Answer) > 0 && a.Answer[0].Header().Name != name {
			t.Errorf("%s: the answer has the owner name %s", name, a.Answer[0].Header().Name)
		}
		if a.Rcode == dns.RcodeSuccess && len(a.Answer) == 0 && len(a.Ns) != 1 {
			t.Errorf("%s: the empty response has no SOA record", name)
		}
		m := dns.Msg{Answer: a.Answer, Ns: a.Ns, Extra: a.Extra}
		if _, err := m.Pack(); err != nil {
			t.Errorf("encode the response for %s: %v", name, err)
		}
	})
}
