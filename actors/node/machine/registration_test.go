package machine_test

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	cloudapi "k8s.io/cloud-provider/api"

	"github.com/troupe-sh/troupe/actors/node/machine"
)

// A Registration holds the labels, taints and cloud settings with which an agent registers its Node, like kubelet's
// flags. The world is in machine_test.go. Its node is n1, with the host address 192.0.2.1. A singleNode creates its own
// Node, and a clusterMember finds one in w.node. w.written returns the Node's writes since the last call.

func existingNode(addresses ...corev1.NodeAddress) *corev1.Node {
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n-uid", ResourceVersion: "1"},
		Spec:       corev1.NodeSpec{PodCIDR: "10.1.0.0/24"}, Status: corev1.NodeStatus{Addresses: addresses},
	}
}

func (w *world) current() (n *corev1.Node) {
	w.set(func() { n = w.node })
	return n
}

var cloudRegistration = machine.Registration{
	Labels: map[string]string{"disk": "ssd"}, Taints: []corev1.Taint{{Key: "gpu", Effect: corev1.TaintEffectNoSchedule}}, ProviderID: "cloud://1", ExternalCloud: true,
}

// The two taints are "gpu" and "k", which runAs always configures.
func TestANewNodeRegistersWithItsSettings(t *testing.T) {
	w := newWorld()
	w.registration = cloudRegistration
	runAs(t, w, singleNode, func(w *world) {
		w.Start()
		n := w.current()
		if n.Labels["disk"] != "ssd" || n.Spec.ProviderID != "cloud://1" || len(n.Spec.Taints) != 2 || n.Annotations[cloudapi.AnnotationAlphaProvidedIPAddr] != "192.0.2.1" {
			t.Errorf("registered as %+v, %+v", n.ObjectMeta, n.Spec)
		}
		if got := w.written(); slices.Contains(got, "update") {
			t.Errorf("the first write was incomplete: %v", got)
		}
	})
}

// An existing Node gets the labels once, and a provider ID only if it has none. Taints are ignored with a warning.
func TestSettingsOnAnExistingNode(t *testing.T) {
	for had, want := range map[string]string{"": "cloud://1", "cloud://2": "cloud://2"} {
		w := newWorld()
		w.node, w.registration = existingNode(), cloudRegistration
		w.node.Spec.ProviderID = had
		runAs(t, w, clusterMember, func(w *world) {
			w.Start()
			w.Advance(time.Minute)
			if n := w.current(); n.Labels["disk"] != "ssd" || n.Spec.ProviderID != want || len(n.Spec.Taints) > 0 {
				t.Errorf("the node has %v, %+v", n.Labels, n.Spec)
			}
			w.set(func() {
				if !slices.Contains(w.events, "NodeSettingIgnored v1/Node") {
					t.Errorf("events: %v", w.events)
				}
				n := w.node.DeepCopy()
				n.Labels["disk"] = "hdd"
				w.store(n)
			})
			w.Advance(time.Minute)
			if got := w.current().Labels["disk"]; got != "hdd" {
				t.Errorf("the agent has changed the label back to %q, want hdd", got)
			}
		})
	}
}

func TestARefusedRegistrationDoesNotDelayTheStatus(t *testing.T) {
	w := newWorld()
	w.node = existingNode()
	runAs(t, w, clusterMember, func(w *world) { w.Start() }) // writes the labels of every node
	w.node.Status, w.registration, w.updateErr = corev1.NodeStatus{}, cloudRegistration, errors.New("an older leader refuses this")
	runAs(t, w, clusterMember, func(w *world) {
		w.Start()
		w.Advance(time.Minute)
		if got := ready(w.current()); got != "True" {
			t.Errorf("Ready is %s, want True", got)
		}
		w.set(func() { w.updateErr = nil })
		w.Advance(time.Minute)
		if got, want := w.current().Spec.ProviderID, "cloud://1"; got != want {
			t.Errorf("the provider ID is %q, want %q", got, want)
		}
	})
}

func TestRefusedLabelsDoNotDelayTheStatus(t *testing.T) {
	w := newWorld()
	w.node, w.updateErr = existingNode(), errors.New("the leader refuses this")
	runAs(t, w, clusterMember, func(w *world) {
		w.Start()
		w.Advance(time.Minute)
		if got := ready(w.current()); got != "True" {
			t.Errorf("Ready is %s, want True", got)
		}
		w.set(func() { w.updateErr = nil })
		w.Advance(time.Minute)
		if labels := w.current().Labels; labels[corev1.LabelHostname] == "" {
			t.Errorf("got the labels %v, want the standard ones", labels)
		}
	})
}

// A failed write is retried after a second, and the next check is after 5 s.
func TestARegistrationThatConflictsIsRetriedBeforeTheNextCheck(t *testing.T) {
	w := newWorld()
	w.node, w.registration = existingNode(), cloudRegistration
	w.updateErr = apierrors.NewConflict(corev1.Resource("nodes"), "n1", errors.New("the object has been modified"))
	runAs(t, w, clusterMember, func(w *world) {
		w.Start()
		w.set(func() { w.updateErr = nil })
		w.Advance(2 * time.Second)
		if got, want := w.current().Spec.ProviderID, "cloud://1"; got != want {
			t.Errorf("the provider ID is %q, want %q", got, want)
		}
	})
}

// A cloud controller manager changes the label so quickly that the agent never sees its own value.
func TestALabelThatIsChangedImmediatelyIsNotSetAgain(t *testing.T) {
	w := newWorld()
	w.node, w.registration = existingNode(), cloudRegistration
	w.afterUpdate = func(n *corev1.Node) { n.Labels["disk"] = "hdd" }
	runAs(t, w, clusterMember, func(w *world) {
		w.Start()
		w.written()
		w.Advance(time.Minute)
		if got := w.written(); len(got) > 0 {
			t.Errorf("writes %v, want none", got)
		}
	})
}

// With an external cloud provider, the agent replaces only its own addresses (own), and keeps the provider's. Its
// address in the WireGuard mesh comes first.
func TestAddresses(t *testing.T) {
	internal := func(ip string) corev1.NodeAddress {
		return corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: ip}
	}
	ofCloud := []corev1.NodeAddress{{Type: corev1.NodeExternalIP, Address: "203.0.113.9"}, internal("172.16.0.1"), {Type: corev1.NodeHostName, Address: "vm"}}
	const cloud = "{ExternalIP 203.0.113.9} {InternalIP 172.16.0.1} {Hostname vm}]"
	mesh, external := netip.MustParseAddr("10.1.0.1"), machine.Registration{ExternalCloud: true}
	for name, c := range map[string]struct {
		registration machine.Registration
		mesh         netip.Addr
		own          []corev1.NodeAddress
		want         string
	}{
		"no settings": {own: []corev1.NodeAddress{internal("192.0.2.1")}, want: "[{InternalIP 192.0.2.1} {Hostname n1}]"},
		"an external IP": {
			registration: machine.Registration{ExternalIPs: []netip.Addr{netip.MustParseAddr("203.0.113.1")}}, mesh: mesh,
			want: "[{InternalIP 10.1.0.1} {InternalIP 192.0.2.1} {ExternalIP 203.0.113.1} {Hostname n1}]",
		},
		"a cloud":             {external, netip.Addr{}, []corev1.NodeAddress{internal("192.0.2.1")}, "[{InternalIP 192.0.2.1} " + cloud},
		"a new host address":  {external, netip.Addr{}, []corev1.NodeAddress{internal("192.0.2.7")}, "[{InternalIP 192.0.2.1} " + cloud},
		"the mesh turned on":  {external, mesh, []corev1.NodeAddress{internal("192.0.2.1")}, "[{InternalIP 10.1.0.1} {InternalIP 192.0.2.1} " + cloud},
		"the mesh turned off": {external, netip.Addr{}, []corev1.NodeAddress{internal("10.1.0.1"), internal("192.0.2.1")}, "[{InternalIP 192.0.2.1} " + cloud},
	} {
		w := newWorld()
		w.node, w.registration, w.mesh = existingNode(slices.Concat(c.own, ofCloud)...), c.registration, c.mesh
		// The annotation records 192.0.2.7 as the agent's previous host address.
		w.node.Annotations = map[string]string{cloudapi.AnnotationAlphaProvidedIPAddr: "192.0.2.7"}
		runAs(t, w, clusterMember, func(w *world) {
			w.Start()
			w.Advance(time.Minute)
			n := w.current()
			if got := fmt.Sprint(n.Status.Addresses); got != c.want {
				t.Errorf("%s: got %s, want %s", name, got, c.want)
			}
			if got := n.Annotations[cloudapi.AnnotationAlphaProvidedIPAddr]; got != map[bool]string{true: "192.0.2.1"}[c.registration.ExternalCloud] {
				t.Errorf("%s: the provided node IP is %q", name, got)
			}
			w.written()
			if w.Advance(time.Minute); len(w.written()) > 0 {
				t.Errorf("%s: the agent keeps writing", name)
			}
		})
	}
}
