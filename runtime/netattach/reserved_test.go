package netattach_test

import (
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/netattach"
)

// A pod's additional interface is on the LAN, where it could capture the traffic of a node, a server, the gateway or a
// floating address (a virtual IP), in any spelling. want is part of the error, or empty if the request is allowed.
func TestAnInterfaceCannotHaveAnAddressOfTheCluster(t *testing.T) {
	addr := netip.MustParseAddr
	node := &corev1.Node{Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Address: "192.0.2.1"}}}}
	// The first annotation has the node's other addresses and the endpoints that the cluster needs. The second has
	// the floating addresses that are assigned (granted) to the node.
	node.Annotations = map[string]string{
		api.ReservedAnnotation:    `{"addresses": ["2001:db8::1"], "cluster": ["192.0.2.9:8500"]}`,
		floating.GrantsAnnotation: floating.EncodeGrants([]floating.Grant{{Address: addr("192.0.2.100"), Owner: floating.ServiceOwner("a", "b")}}),
	}
	// Neighbours is the host's ARP table, which shows that the MAC address ending in 0a belongs to a node.
	reserved := netattach.Reserved{
		Nodes: []*corev1.Node{node}, Ranges: api.Ranges{Pods: netip.MustParsePrefix("10.244.0.0/16")}, Gateways: []netip.Addr{addr("192.0.2.254")},
		Neighbours: map[string][]netip.Addr{"02:00:00:00:00:0a": {addr("192.0.2.1")}, "02:00:00:00:00:50": {addr("192.0.2.50")}},
	}
	for _, c := range []struct{ ip, mac, want string }{
		{"192.0.2.50/24", "02:00:00:00:00:50", ""},
		{"192.0.2.50/24", "02-00-00-00-00-0A", "MAC address"},
		{"192.0.2.1/24", "", "a node"},
		{"::ffff:192.0.2.1", "", "a node"},
		{"2001:DB8:0::1/64", "", "a node"},
		{"192.0.2.9", "", "a server"},
		{"192.0.2.100", "", "floating"},
		{"192.0.2.254", "", "gateway"},
		{"10.244.3.7", "", "pod range"},
	} {
		err := reserved.Check(netattach.Requested(container.Attachment{IPs: []string{c.ip}, MAC: c.mac}))
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s %s: got %v, want %q", c.ip, c.mac, err, c.want)
		}
	}
}
