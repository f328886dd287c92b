package reasons_test

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// The user of serve (inquiry_test.go) can read only four resources in the namespace team. Every output of "troupe why"
// must be the same with and without a case's hidden objects, or it would reveal them. The policies select app=payroll,
// the label that meta gives to an object of that name, and the foreign pod claims the user's StatefulSet as its owner.
func TestExplanationsDoNotDependOnUnreadableObjects(t *testing.T) {
	now := metav1.Now()
	running := func(namespace, name, address string) *corev1.Pod {
		return &corev1.Pod{
			ObjectMeta: meta(namespace, name), Spec: corev1.PodSpec{DNSPolicy: corev1.DNSClusterFirst},
			Status: corev1.PodStatus{PodIP: address, Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}},
		}
	}
	allowFrom := func(peer networkingv1.NetworkPolicyPeer) api.Object {
		return &networkingv1.NetworkPolicy{ObjectMeta: meta("team", "in"), Spec: networkingv1.NetworkPolicySpec{
			PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}, Ingress: []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{peer}}},
		}}
	}
	payroll := &metav1.LabelSelector{MatchLabels: meta("", "payroll").Labels}
	set := &appsv1.StatefulSet{ObjectMeta: meta("team", "db"), Spec: appsv1.StatefulSetSpec{Replicas: new(int32)}}
	own := []api.Object{
		set, running("team", "web", "10.0.0.1"), running("team", "client", "10.0.0.2"),
		&corev1.Service{ObjectMeta: meta("team", "web"), Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80, Protocol: corev1.ProtocolSCTP}}}},
		&discoveryv1.EndpointSlice{
			ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "web", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}},
			Ports:      []discoveryv1.EndpointPort{{Port: new(int32(8080))}},
			Endpoints:  []discoveryv1.Endpoint{{Addresses: []string{"10.0.0.1"}, TargetRef: &corev1.ObjectReference{Kind: "Pod", Name: "web"}}},
		},
		&corev1.Event{
			ObjectMeta: meta("team", "db.1"), Type: corev1.EventTypeWarning, Reason: "Test", Message: "needs other/payroll", LastTimestamp: now,
			InvolvedObject: corev1.ObjectReference{APIVersion: "apps/v1", Kind: "StatefulSet", Namespace: "team", Name: "db", UID: set.UID},
		},
	}
	outputs := func(objects ...api.Object) (all []string) {
		can, says := []string{"pods", "services", "events", "statefulsets"}, map[string]*messages.Reason{"payroll": why.Stuck("Test", "fails")}
		s := serve(t, can, says, append(objects, own...)...)
		for _, namespace := range []string{"", "team", "other"} {
			all = append(all, fmt.Sprint(s.ListReasons(t.Context(), &messages.ListReasons{Namespace: namespace})))
		}
		for _, o := range append(own, running("other", "payroll", "")) {
			key := api.KeyOf(o)
			all = append(all, fmt.Sprint(s.GetReason(t.Context(), &messages.GetReason{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name})))
		}
		for _, host := range []string{"web", "payroll", "payroll.other"} {
			all = append(all, fmt.Sprint(s.CheckConnection(t.Context(), &messages.CheckConnection{Namespace: "team", Pod: "client", Host: host})))
		}
		return all
	}
	foreign := running("other", "payroll", "10.0.0.3")
	foreign.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("StatefulSet"))}
	foreign.Status.ContainerStatuses = []corev1.ContainerStatus{{
		RestartCount: 9, LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 1, FinishedAt: now}},
	}}
	for name, c := range map[string]struct{ base, hidden []api.Object }{
		"another namespace": {
			[]api.Object{allowFrom(networkingv1.NetworkPolicyPeer{NamespaceSelector: &metav1.LabelSelector{}, PodSelector: payroll})},
			[]api.Object{&corev1.Namespace{ObjectMeta: meta("", "other")}, foreign, &corev1.Service{ObjectMeta: meta("other", "payroll")}},
		},
		"a client's workload": {
			[]api.Object{allowFrom(networkingv1.NetworkPolicyPeer{PodSelector: payroll})},
			[]api.Object{&appsv1.DaemonSet{ObjectMeta: meta("team", "payroll"), Spec: appsv1.DaemonSetSpec{Template: corev1.PodTemplateSpec{ObjectMeta: meta("", "payroll")}}}},
		},
		"a policy that allows the connection": {nil, []api.Object{allowFrom(networkingv1.NetworkPolicyPeer{PodSelector: &metav1.LabelSelector{}})}},
	} {
		if d := cmp.Diff(outputs(c.base...), outputs(append(c.base, c.hidden...)...)); d != "" {
			t.Errorf("%s: unreadable objects change the output:\n%s", name, d)
		}
	}
}
