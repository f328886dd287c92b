package nodemesh

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Pods and Services must leave these UDP endpoints to the WireGuard mesh: its two ports on all addresses, and the
// node's public endpoints that are IP addresses. The second port, 7422, is for the agents' probes. newMesh
// (mesh_test.go) returns node a's view of a mesh that is off, and topology takes a version, a phase and the member
// nodes.
func TestOnlyAnActiveMeshReservesEndpoints(t *testing.T) {
	m := newMesh(filepath.Join(t.TempDir(), "mesh.json"))
	m.config.Settings.WireGuard.Port = 51820
	if got := m.ReservedEndpoints(); len(got) > 0 {
		t.Errorf("a mesh that is off reserves %v", got)
	}
	preparing := topology(1, troupev1.MeshPreparing, "a")
	preparing.Peers[0].Endpoints = []string{"203.0.113.1:4000", "vpn.example.com"}
	m.adoptTopology(preparing, false)
	if got, want := fmt.Sprint(m.ReservedEndpoints()), "[[::]:51820 [::]:7422 203.0.113.1:4000]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// The mesh is refused while a pod or Service uses its UDP port on the node's address, 192.0.2.1. A floating address is
// a load balancer IP that is not the node's own.
func TestTheUserOfTheMeshPortIsNamed(t *testing.T) {
	m := newMesh(filepath.Join(t.TempDir(), "mesh.json"))
	m.config.Settings.WireGuard.Port = 51820
	meta := metav1.ObjectMeta{Namespace: "team", Name: "vpn"}
	pod := func(protocol corev1.Protocol, phase corev1.PodPhase) api.Object {
		containers := []corev1.Container{{Ports: []corev1.ContainerPort{{Protocol: protocol, HostPort: 51820}}}}
		return &corev1.Pod{ObjectMeta: meta, Spec: corev1.PodSpec{NodeName: "a", Containers: containers}, Status: corev1.PodStatus{Phase: phase}}
	}
	balancer := func(ip string, nodePort int32) api.Object {
		svc := &corev1.Service{ObjectMeta: meta, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Protocol: corev1.ProtocolUDP, Port: 51820, NodePort: nodePort}}}}
		svc.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: ip}}
		return svc
	}
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "a", Annotations: map[string]string{api.ReservedAnnotation: `{"addresses": ["192.0.2.1"]}`}}}
	for name, c := range map[string]struct {
		object  api.Object
		refused bool
	}{
		"a host port":        {pod(corev1.ProtocolUDP, corev1.PodRunning), true},
		"a TCP host port":    {pod(corev1.ProtocolTCP, corev1.PodRunning), false},
		"a failed pod":       {pod(corev1.ProtocolUDP, corev1.PodFailed), false},
		"a load balancer":    {balancer("192.0.2.1", 30000), true},
		"a floating address": {balancer("192.0.2.50", 30000), false},
		"a node port":        {balancer("192.0.2.50", 51820), true},
	} {
		entry := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
		for _, o := range []api.Object{node, c.object} {
			value, err := api.Encode(o)
			if err != nil {
				t.Fatal(err)
			}
			entry.Changes = append(entry.Changes, journal.Change{Key: api.KeyOf(o), Value: value})
		}
		state, err := journal.NewState(api.Decode).Apply(1, entry)
		if err != nil {
			t.Fatal(err)
		}
		if err := m.checkPortsFree(state); strings.Contains(fmt.Sprint(err), "team/vpn") != c.refused {
			t.Errorf("%s: got %v, want refused to be %t", name, err, c.refused)
		}
	}
}
