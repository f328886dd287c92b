package clusternet_test

import (
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
)

var prefix = netip.MustParsePrefix

// A pod's IPv6 address is derived from its IPv4 address: the number of its /24 follows the IPv6 prefix, and the last
// byte is kept. The last case is outside the pod range. A node's IPv6 CIDR extends its range by as many bits as its
// IPv4 CIDR does: a /24 of a /16 gives a /64 of a /56.
func TestMapping(t *testing.T) {
	for _, c := range []struct{ pods4, pods6, address, want, cidr, wantCIDR string }{
		{"10.244.0.0/16", "fd77:1::/56", "10.244.3.7", "fd77:1:0:3::7", "10.244.3.0/24", "fd77:1:0:3::/64"},
		{"10.244.0.0/16", "fd77:1::/56", "10.244.255.254", "fd77:1:0:ff::fe", "10.244.254.0/23", "fd77:1:0:fe::/63"},
		{"10.244.0.0/16", "2001:db8:0:1::/64", "10.244.1.2", "2001:db8:0:1:100::2", "10.244.1.0/24", "2001:db8:0:1:100::/72"},
		{"10.244.0.0/16", "fd00::/112", "10.244.1.2", "fd00::102", "10.244.1.0/24", "fd00::100/120"},
		{"10.1.2.0/24", "fd00:1::/64", "10.1.2.9", "fd00:1::9", "10.1.2.0/24", "fd00:1::/64"},
		{"10.244.0.0/16", "fd77:1::/56", "10.245.0.1", "invalid IP", "10.244.0.0/15", "invalid Prefix"},
	} {
		m := clusternet.Mapping{Pods4: prefix(c.pods4), Pods6: prefix(c.pods6)}
		if got := m.Addr(netip.MustParseAddr(c.address)).String(); got != c.want {
			t.Errorf("%v maps %s to %s, want %s", m, c.address, got, c.want)
		}
		if got := m.Prefix(prefix(c.cidr)).String(); got != c.wantCIDR {
			t.Errorf("%v maps %s to %s, want %s", m, c.cidr, got, c.wantCIDR)
		}
	}
}

// The IPv4 range is between a /8 and a /24. The IPv6 prefix has at most 96+bits4 bits, so it holds as many addresses.
func TestMappingKeepsAddressesDistinctAndInTheirNodesRange(t *testing.T) {
	random := rand.New(rand.NewPCG(48, 0))
	for range 2000 {
		bits4 := 8 + random.IntN(17)
		m := clusternet.Mapping{
			Pods4: netip.PrefixFrom(netip.MustParseAddr("10.173.93.0"), bits4).Masked(),
			Pods6: netip.PrefixFrom(netip.MustParseAddr("fd5a:a5a5:5a5a:a5a5:5a5a:a5a5:5a5a:a500"), 8+random.IntN(89+bits4)).Masked(),
		}
		pick := func() netip.Addr {
			b := m.Pods4.Addr().As4()
			binary.BigEndian.PutUint32(b[:], binary.BigEndian.Uint32(b[:])+random.Uint32N(1<<(32-bits4)))
			return netip.AddrFrom4(b)
		}
		a, b := pick(), pick()
		node := netip.PrefixFrom(a, bits4+random.IntN(25-bits4)).Masked()
		if (a == b) != (m.Addr(a) == m.Addr(b)) || !m.Pods6.Contains(m.Addr(a)) || node.Contains(b) != m.Prefix(node).Contains(m.Addr(b)) || !m.Prefix(node).Contains(m.Addr(a)) {
			t.Fatalf("inconsistent mapping %v: %v → %v, %v → %v, %v → %v", m, a, m.Addr(a), b, m.Addr(b), node, m.Prefix(node))
		}
	}
}

// The IPv6 pod range must hold as many addresses as the IPv4 /16, which takes a /112.
func TestValidate(t *testing.T) {
	for _, c := range []struct{ pods, services, want string }{
		{"", "", ""},
		{"fd77:1::/56", "fd77:2::/112", ""},
		{"2001:db8::/112", "fd77:2::/124", ""},
		{"fd77:1::/56", "", "add one to --service-cidr"},
		{"", "fd77:2::/112", "add one to --pod-cidr"},
		{"fe80::/64", "fd77:2::/112", "not a unicast IPv6 range"},
		{"fd77:1::/56", "::/112", "not a unicast IPv6 range"},
		{"fd77:1::/113", "fd77:2::/112", "use a /112 or larger"},
		{"fd77:1::/56", "fd77:2::/64", "between a /108 and a /124"},
		{"fd77:1::/56", "fd77:1::/112", "overlaps"},
	} {
		var o clusternet.Options
		o.Pods6, _ = netip.ParsePrefix(c.pods)
		o.Services6, _ = netip.ParsePrefix(c.services)
		if err := o.Validate(prefix("10.244.0.0/16")); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q and %q: got %v, want %q", c.pods, c.services, err, c.want)
		}
	}
}

// All 16 combinations are tried. "later" stands for an option of a newer release, which must be ignored.
func TestTheNodeAnnotationRoundTrips(t *testing.T) {
	for bits := range 16 {
		want := clusternet.Node{IPv6: bits&1 != 0, CNI: bits&2 != 0, NoServiceRules: bits&4 != 0, NoNetworkPolicies: bits&8 != 0}
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{clusternet.Annotation: want.String() + ",later"}}}
		if got := clusternet.OfNode(n); got != want {
			t.Errorf("%q: got %+v, want %+v", want, got, want)
		}
	}
}
