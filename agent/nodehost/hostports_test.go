package nodehost

import (
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
)

// A hostPort would redirect the traffic of a port that the node depends on. single is a single-node cluster. member
// also uses 7421 between agents, 8472 for VXLAN, Consul and WireGuard. A hostNetwork pod redirects nothing. On
// 127.0.0.1, the API's port is protected, but not the ports between nodes. Other loopback addresses are free.
func TestHostPortsCannotDivertTheClustersTraffic(t *testing.T) {
	const udp = corev1.ProtocolUDP
	single := clusterPorts{api: 7420, loopbackAPI: 7445, kubelet: 10250, consul: func() uint16 { return 0 }, mesh: func() []netip.AddrPort { return nil }}
	member := clusterPorts{
		api: 7420, consul: func() uint16 { return 8500 }, agents: api.AgentPorts("192.0.2.1:7420"),
		mesh: func() []netip.AddrPort { return []netip.AddrPort{netip.MustParseAddrPort("[::]:51820")} },
	}
	for port, want := range map[corev1.ContainerPort][2]bool{ // refused by single and by member
		{ContainerPort: 7420}:                 {false, false},
		{HostPort: 7420}:                      {true, true},
		{HostPort: 7420, HostIP: "127.0.0.1"}: {true, true},
		{HostPort: 7420, HostIP: "127.0.0.2"}: {false, false},
		{HostPort: 7420, Protocol: udp}:       {false, false},
		{HostPort: 7421}:                      {false, true},
		{HostPort: 7421, HostIP: "127.0.0.1"}: {false, false},
		{HostPort: 8472, Protocol: udp}:       {false, true},
		{HostPort: 7445}:                      {true, false},
		{HostPort: 7445, HostIP: "192.0.2.1"}: {false, false},
		{HostPort: 8500}:                      {false, true},
		{HostPort: 10250}:                     {true, false},
		{HostPort: 51820}:                     {false, false},
		{HostPort: 51820, Protocol: udp}:      {false, true},
	} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{InitContainers: []corev1.Container{{Ports: []corev1.ContainerPort{port}}}}}
		if got := [2]bool{single.checkPod(pod) != nil, member.checkPod(pod) != nil}; got != want {
			t.Errorf("%+v: refused %v, want %v", port, got, want)
		}
		pod.Spec.HostNetwork = true
		if single.checkPod(pod) != nil || member.checkPod(pod) != nil {
			t.Errorf("%+v: refused for a hostNetwork pod", port)
		}
	}
}

// A port is withheld if the node has stopped forwarding it to a pod, because it needs the port itself.
func TestAWithheldHostPortIsReportedForItsPod(t *testing.T) {
	pods := []*corev1.Pod{{ObjectMeta: metav1.ObjectMeta{Name: "a", UID: "1"}}, {ObjectMeta: metav1.ObjectMeta{Name: "b", UID: "2"}}}
	found := clusterPorts{kubelet: 10250}.explainWithheld(pods, map[string]container.HostPort{"2": {HostPort: 10250}})
	if len(found) != 1 || found[0].Name != "b" || !strings.Contains(found[0].Reason.Text, "host port 10250/TCP serves the kubelet API") {
		t.Errorf("got %v, want a warning for the pod b", found)
	}
}
