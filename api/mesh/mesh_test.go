package mesh_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/troupev1"
)

// A WireGuard endpoint prints as {NAME ADDRESS PORT}, and has either a name or an address.
func TestParseEndpoint(t *testing.T) {
	for text, want := range map[string]string{
		"203.0.113.1": "{ 203.0.113.1 51820}", "203.0.113.1:443": "{ 203.0.113.1 443}",
		"2001:db8::1": "{ 2001:db8::1 51820}", "[2001:db8::1]": "{ 2001:db8::1 51820}", "[2001:db8::1]:53": "{ 2001:db8::1 53}",
		"Home.Example.org.": "{home.example.org invalid IP 51820}", "home:4500": "{home invalid IP 4500}",
	} {
		if e, err := mesh.ParseEndpoint(text, 51820); err != nil || fmt.Sprint(e) != want {
			t.Errorf("%q: %v, %v; want %s", text, e, err, want)
		}
	}
	for _, text := range []string{"", ":51820", "203.0.113.1:0", "home:65536", "home:", "203.0.113", "203.0.113.256:1", "127.0.0.1", "fe80::1%eth0", "0.0.0.0:1", "udp://home", "a b"} {
		if e, err := mesh.ParseEndpoint(text, 51820); err == nil {
			t.Errorf("%q is accepted as %v", text, e)
		}
	}
}

// An announcement tells other nodes how to reach a node by WireGuard. Each edit breaks one field of its JSON. "AQAA" is
// the start of the public key in base64, and 68 is too small an MTU.
func TestAnnouncementsAreValidated(t *testing.T) {
	valid := mesh.Announcement{PublicKey: mesh.Key{1}, Port: 1, MTU: 1420, Endpoints: []string{"home"}, Networks: []netip.Prefix{netip.MustParsePrefix("10.0.0.1/8")}}.String()
	if a, err := mesh.ParseAnnouncement(valid); err != nil || a.String() != valid {
		t.Fatalf("%s became %s: %v", valid, a, err)
	}
	for _, edit := range [][2]string{
		{`"port":1`, `"port":0`},
		{"1420", "68"},
		{"AQAA", "AQ"},
		{"10.0.0.1/8", "127.0.0.1/8"},
		{"10.0.0.1/8", ""},
		{`"home"`, `"ho me"`},
		{`"home"`, strings.Repeat(`"a",`, mesh.MaxAddresses) + `"a"`},
		{"{", "["},
	} {
		if _, err := mesh.ParseAnnouncement(strings.Replace(valid, edit[0], edit[1], 1)); err == nil {
			t.Errorf("accepted with %q for %q", edit[1], edit[0])
		}
	}
}

// A node is in the mesh if its agent listens on the first address of its pod CIDR. It is exposed if unencrypted pod
// traffic reaches it at a public address. The link address is the last one of the pod CIDR.
func TestAddresses(t *testing.T) {
	n := &corev1.Node{Spec: corev1.NodeSpec{PodCIDR: "10.244.2.0/23"}}
	own := corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: "203.0.113.5"}
	n.Annotations, n.Status.Addresses = map[string]string{api.AddressAnnotation: "203.0.113.5:7420"}, []corev1.NodeAddress{own}
	if mesh.Meshed(n) || !mesh.Exposed(n).IsValid() {
		t.Error("a public node outside the mesh must be exposed")
	}
	n.Annotations[api.AddressAnnotation], n.Status.Addresses = "10.244.2.1:7420", []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.244.2.1"}, own}
	if !mesh.Meshed(n) || mesh.Exposed(n).IsValid() || !slices.Equal(mesh.HostAddresses(n), []corev1.NodeAddress{own}) {
		t.Errorf("in the mesh, the host's addresses are %v", mesh.HostAddresses(n))
	}
	if link := mesh.LinkAddress(mesh.PodCIDR(n)); link.String() != "10.244.3.255" {
		t.Errorf("the link address is %v", link)
	}
}

// Agents restart to move into the mesh: the servers one at a time, to keep their quorum, and then all worker nodes.
func TestAgentsMoveInTurn(t *testing.T) {
	topology := mesh.Topology{Phase: troupev1.MeshOn, Peers: []mesh.Peer{{Node: "a"}, {Node: "b", Server: true}, {Node: "c", Server: true}, {Node: "d"}}}
	var turns [][]string
	for len(topology.Waiting()) > 0 && len(turns) < 5 {
		turn := slices.DeleteFunc(topology.Waiting(), func(node string) bool { return !topology.HasTurn(node) })
		for i, p := range topology.Peers {
			topology.Peers[i].Meshed = p.Meshed || slices.Contains(turn, p.Node)
		}
		turns = append(turns, turn)
	}
	if got := fmt.Sprint(turns); got != "[[b] [c] [a d]]" {
		t.Errorf("the turns are %s, want [[b] [c] [a d]]", got)
	}
}

func TestAnOldSnapshotDoesNotRemoveKeys(t *testing.T) {
	pods := netip.MustParsePrefix("10.244.1.0/24")
	before := mesh.Topology{Phase: troupev1.MeshOn, Peers: []mesh.Peer{{Node: "a", Pods: pods, Meshed: true, Announcement: mesh.Announcement{PublicKey: mesh.Key{1}}}}}
	restored := mesh.Topology{Phase: troupev1.MeshPreparing, Peers: []mesh.Peer{{Node: "a", Pods: pods}}}.WithKeysOf(before)
	if !restored.Peers[0].Announced() || !restored.ListensInMesh("a") {
		t.Errorf("the restored topology lost a peer's key or mesh address: %+v", restored)
	}
}
