package api_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
)

// pool allocates cluster IPs and node ports to Services, and records their owners. A term is the index key of one
// address or port.
type pool struct {
	api.ServiceRange
	held    map[string]types.UID
	lookups int // the number of index lookups
}

func newPool(cidr string) *pool {
	return &pool{ServiceRange: api.ServiceRange{Prefix: netip.MustParsePrefix(cidr)}, held: map[string]types.UID{}}
}

func (p *pool) allocate(s *corev1.Service) error {
	taken := func(term string) bool { p.lookups++; u, ok := p.held[term]; return ok && u != s.UID }
	err := p.Reallocate(s, nil, taken, func(f clusternet.Family, seed uint64) (netip.Addr, bool) { return p.Of(f).Free(seed, taken) })
	if err == nil {
		for _, term := range api.ServiceTerms(s) {
			p.held[term] = s.UID
		}
	}
	return err
}

// anyService returns a Service that requests any cluster IP, with the given node ports. A port outside the node port
// range is a placeholder for any free one, and equal placeholders get the same port.
func anyService(uid string, t corev1.ServiceType, ports ...int32) *corev1.Service {
	s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: "s", UID: types.UID(uid)}, Spec: corev1.ServiceSpec{Type: t, ClusterIP: api.AnyClusterIP}}
	for _, p := range ports {
		s.Spec.Ports = append(s.Spec.Ports, corev1.ServicePort{NodePort: p})
	}
	return s
}

// The DNS server has .10, which leaves 15 of the low addresses .1 to .16. They are allocated last.
func TestEveryAddressOfARangeIsGivenOnce(t *testing.T) {
	p := newPool("10.9.8.0/24")
	seen := map[string]int{}
	for i := range 253 { // 256 without the first, the last and the DNS server's
		s := anyService(fmt.Sprint("u", i), corev1.ServiceTypeClusterIP)
		if err := p.allocate(s); err != nil {
			t.Fatalf("service %d: %v", i, err)
		}
		a := netip.MustParseAddr(s.Spec.ClusterIP)
		if was, ok := seen[a.String()]; ok || p.Check(a) != nil || len(s.Spec.ClusterIPs) != 1 || s.Spec.ClusterIPs[0] != a.String() {
			t.Errorf("duplicate or invalid address: Services %d and %d, %s, %v", was, i, a, p.Check(a))
		}
		// The lowest sixteenth is reserved for explicit requests.
		if low := a.As4()[3] <= 16; low != (i >= 253-15) {
			t.Errorf("service %d has %s, want a low address only for the last 15", i, a)
		}
		seen[a.String()] = i
	}
	err := p.allocate(anyService("more", corev1.ServiceTypeClusterIP))
	if !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "every address of the service range 10.9.8.0/24 is taken; delete unused Services") {
		t.Errorf("one too many: %v", err)
	}
	if p.DNS().String() != "10.9.8.10" || seen["10.9.8.10"] != 0 {
		t.Errorf("the DNS server's address %s was given", p.DNS())
	}
}

func TestEveryNodePortIsGivenOnce(t *testing.T) {
	p := newPool("10.96.0.0/16")
	seen := map[int32]bool{}
	for i := range (api.NodePortLast - api.NodePortFirst + 1) / 2 {
		s := anyService(fmt.Sprint("u", i), corev1.ServiceTypeNodePort, 1, 2)
		if err := p.allocate(s); err != nil {
			t.Fatalf("service %d: %v", i, err)
		}
		for _, port := range s.Spec.Ports {
			if seen[port.NodePort] || (api.PortRange{}).Check(int(port.NodePort)) != nil {
				t.Errorf("service %d has the duplicate or invalid port %d", i, port.NodePort)
			}
			seen[port.NodePort] = true
		}
	}
	p.lookups = 0
	err := p.allocate(anyService("more", corev1.ServiceTypeNodePort, 1, 2, 3, 4, 5))
	if all := api.NodePortLast - api.NodePortFirst + 1; p.lookups > all+10 {
		t.Errorf("%d lookups for %d ports, want about one each", p.lookups, all)
	}
	if !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "spec.ports[0].nodePort") || !strings.Contains(err.Error(), "every port from 30000 to 32767 is taken; delete unused Services") {
		t.Errorf("one too many: %v", err)
	}
}

func TestAllocationIsDeterminedByTheUID(t *testing.T) {
	for _, uid := range []string{"a", "b"} {
		one, other := anyService(uid, corev1.ServiceTypeNodePort, 7), anyService(uid, corev1.ServiceTypeNodePort, 9)
		for _, s := range []*corev1.Service{one, other} {
			if err := newPool("10.96.0.0/16").allocate(s); err != nil {
				t.Fatal(err)
			}
		}
		if one.Spec.ClusterIP != other.Spec.ClusterIP || one.Spec.Ports[0].NodePort != other.Spec.Ports[0].NodePort {
			t.Errorf("the same UID got %s, %d and then %s, %d", one.Spec.ClusterIP, one.Spec.Ports[0].NodePort, other.Spec.ClusterIP, other.Spec.Ports[0].NodePort)
		}
	}
}

func TestAllocate(t *testing.T) {
	p := newPool("10.96.0.0/16")
	first := anyService("first", corev1.ServiceTypeNodePort, 30001)
	first.Spec.ClusterIP, first.Spec.ClusterIPs = "10.96.1.1", []string{"10.96.1.1"}
	if err := p.allocate(first); err != nil {
		t.Fatal(err)
	}
	if err := p.allocate(first); err != nil {
		t.Errorf("reallocating a Service's own address and port: %v", err)
	}

	same := anyService("same", corev1.ServiceTypeNodePort, 5, 5, 6, 30002)
	if err := p.allocate(same); err != nil {
		t.Fatal(err)
	}
	ports := same.Spec.Ports
	if ports[0].NodePort != ports[1].NodePort || ports[0].NodePort == ports[2].NodePort || ports[3].NodePort != 30002 {
		t.Errorf("got %v, want equal node ports only for equal placeholders, and 30002 kept", ports)
	}

	unset := anyService("unsaid", corev1.ServiceTypeNodePort, 0, 0)
	unset.Spec.ClusterIP = ""
	if err := p.allocate(unset); err != nil || unset.Spec.Ports[0].NodePort == unset.Spec.Ports[1].NodePort || unset.Spec.Ports[0].NodePort < 30000 || unset.Spec.ClusterIP == "" {
		t.Errorf("empty fields were not allocated: %v, %+v", err, unset.Spec)
	}
	for name, s := range map[string]*corev1.Service{
		"type ClusterIP":      anyService("x", corev1.ServiceTypeClusterIP, 0),
		"node ports disabled": anyService("y", corev1.ServiceTypeLoadBalancer, 0),
	} {
		s.Spec.AllocateLoadBalancerNodePorts = ptr.To(false)
		if err := p.allocate(s); err != nil || s.Spec.Ports[0].NodePort != 0 {
			t.Errorf("%s: error %v, node port %d; want neither", name, err, s.Spec.Ports[0].NodePort)
		}
	}

	bad := anyService("bad", corev1.ServiceTypeLoadBalancer, 30001, 30002)
	bad.Spec.ClusterIP, bad.Spec.ClusterIPs, bad.Spec.HealthCheckNodePort = "10.96.1.1", []string{"10.96.1.1"}, 30001
	err := p.allocate(bad)
	for _, want := range []string{
		"spec.clusterIPs: Invalid value: [\"10.96.1.1\"]: failed to allocate IP 10.96.1.1: provided IP is already allocated",
		"spec.ports[0].nodePort: Invalid value: 30001: provided port is already allocated",
		"spec.ports[1].nodePort: Invalid value: 30002: provided port is already allocated",
		"spec.healthCheckNodePort: Invalid value: 30001: provided port is already allocated",
	} {
		if !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("got  %v\nwant %s", err, want)
		}
	}

	none := anyService("none", corev1.ServiceTypeExternalName)
	none.Spec.ClusterIP = ""
	if err := p.allocate(none); err != nil || len(api.ServiceTerms(none)) != 0 {
		t.Errorf("ExternalName Service: error %v, terms %v; want neither", err, api.ServiceTerms(none))
	}
}
