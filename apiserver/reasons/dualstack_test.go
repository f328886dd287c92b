package reasons_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// dualStackApp returns the pods client and web, the dual-stack Service web, and a policy that lets only cidrs reach
// web. In serve (inquiry_test.go), a container with the ID "ipv4-only" listens on 0.0.0.0:8080.
func dualStackApp(cidrs ...string) []api.Object {
	running := func(name, host string) *corev1.Pod {
		return &corev1.Pod{
			ObjectMeta: meta("team", name),
			Spec:       corev1.PodSpec{NodeName: "n1", DNSPolicy: corev1.DNSClusterFirst, Containers: []corev1.Container{{}}},
			Status: corev1.PodStatus{
				PodIP: "10.0.0." + host, PodIPs: []corev1.PodIP{{IP: "10.0.0." + host}, {IP: "fd00::" + host}},
				ContainerStatuses: []corev1.ContainerStatus{{Name: "ipv4-only", ContainerID: "ipv4-only", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}},
			},
		}
	}
	policy := &networkingv1.NetworkPolicy{ObjectMeta: meta("team", "p"), Spec: networkingv1.NetworkPolicySpec{
		PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}, Ingress: []networkingv1.NetworkPolicyIngressRule{{}},
	}}
	for _, cidr := range cidrs {
		policy.Spec.Ingress[0].From = append(policy.Spec.Ingress[0].From, networkingv1.NetworkPolicyPeer{IPBlock: &networkingv1.IPBlock{CIDR: cidr}})
	}
	all := []api.Object{running("client", "1"), running("web", "2"), policy, &corev1.Service{ObjectMeta: meta("team", "web"), Spec: corev1.ServiceSpec{
		Type:      corev1.ServiceTypeNodePort,
		ClusterIP: "10.96.0.5", IPFamilies: []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv6Protocol}, Ports: []corev1.ServicePort{{Port: 80, Protocol: "TCP"}},
	}}}
	for family, address := range map[discoveryv1.AddressType]string{discoveryv1.AddressTypeIPv4: "10.0.0.2", discoveryv1.AddressTypeIPv6: "fd00::2"} {
		slice := &discoveryv1.EndpointSlice{
			ObjectMeta: meta("team", strings.ToLower(string(family))), AddressType: family, Ports: []discoveryv1.EndpointPort{{Port: new(int32(8080))}},
			Endpoints: []discoveryv1.Endpoint{{Addresses: []string{address}, TargetRef: &corev1.ObjectReference{Kind: "Pod", Name: "web"}}},
		}
		slice.Labels[discoveryv1.LabelServiceName] = "web"
		all = append(all, slice)
	}
	return all
}

// IPv4 works in both cases. IPv6 is blocked by the policy or, once that allows it, by the listener. For the Service
// that is only a warning, because most clients fall back to IPv4.
func TestBothFamiliesOfAServiceAreChecked(t *testing.T) {
	for want, cidrs := range map[string][]string{"needs one such as ::/0": {"0.0.0.0/0"}, "listens only on IPv4": {"0.0.0.0/0", "::/0"}} {
		s := serve(t, []string{"*"}, nil, dualStackApp(cidrs...)...)
		check, err := s.CheckConnection(t.Context(), &messages.CheckConnection{Namespace: "team", Pod: "client", Host: "web"})
		if err != nil {
			t.Fatal(err)
		}
		if last := check.Steps[len(check.Steps)-1]; last.State != messages.ReasonState_REASON_STATE_STUCK || !strings.Contains(last.Text, want) || !strings.Contains(last.Text, "IPv4 works") {
			t.Errorf("%v: the last step is %v, want %q", cidrs, last, want)
		}
		r, err := s.GetReason(t.Context(), &messages.GetReason{Resource: "services", Namespace: "team", Name: "web"})
		if err != nil || len(r.Causes) != 1 || r.Causes[0].Severity != severityWarning {
			t.Errorf("%v: got %v, %v; want one warning", cidrs, r, err)
		}
	}
}
