package apiserver

import (
	"fmt"
	"testing"

	"k8s.io/apimachinery/pkg/runtime/schema"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// A cloud controller manager replaces a Node's whole address list, and does not know its WireGuard (mesh) address.
// Other nodes route to the agent's own addresses, so those stay first. A Node without a machine ID is not protected.
// The agent's addresses are mesh, which is in the pod CIDR, the first other IPv4 InternalIP, and host6, which its
// ReservedAnnotation lists.
func TestACloudControllerCannotDisplaceTheMeshAddress(t *testing.T) {
	t.Parallel()
	mesh, host := core.NodeAddress{Type: core.NodeInternalIP, Address: "10.244.1.1"}, core.NodeAddress{Type: core.NodeInternalIP, Address: "192.0.2.1"}
	public, second := core.NodeAddress{Type: core.NodeExternalIP, Address: "203.0.113.1"}, core.NodeAddress{Type: core.NodeInternalIP, Address: "192.0.2.2"}
	host6, cloud6 := core.NodeAddress{Type: core.NodeInternalIP, Address: "2001:db8::1"}, core.NodeAddress{Type: core.NodeInternalIP, Address: "2001:db8::2"}
	for _, c := range []struct {
		machineID             string
		stored, written, want []core.NodeAddress
	}{
		{"m", []core.NodeAddress{mesh, host}, []core.NodeAddress{public, second, host}, []core.NodeAddress{mesh, host, public, second}},
		{"m", []core.NodeAddress{mesh, host, public, second}, []core.NodeAddress{host}, []core.NodeAddress{mesh, host}},
		{"m", []core.NodeAddress{host, second}, []core.NodeAddress{public}, []core.NodeAddress{host, public}},
		{"m", []core.NodeAddress{host, host6}, []core.NodeAddress{host, public}, []core.NodeAddress{host, host6, public}},
		{"m", []core.NodeAddress{host, cloud6}, []core.NodeAddress{host}, []core.NodeAddress{host}},
		{"", []core.NodeAddress{host}, []core.NodeAddress{second}, []core.NodeAddress{second}},
	} {
		stored := &core.Node{Spec: core.NodeSpec{PodCIDRs: []string{"10.244.1.0/24"}}, Status: core.NodeStatus{Addresses: c.stored}}
		stored.Annotations = map[string]string{pki.MachineAnnotation: c.machineID, api.ReservedAnnotation: `{"addresses": ["2001:db8::1"]}`}
		updated := stored.DeepCopy()
		updated.Status.Addresses = c.written
		keepAgentAddresses(kadmission.NewAttributesRecord(updated, stored, schema.GroupVersionKind{}, "", "n1", schema.GroupVersionResource{}, "status", kadmission.Update, nil, false, nil))
		if got := fmt.Sprint(updated.Status.Addresses); got != fmt.Sprint(c.want) {
			t.Errorf("%v over %v: got %s, want %v", c.written, c.stored, got, c.want)
		}
	}
}
