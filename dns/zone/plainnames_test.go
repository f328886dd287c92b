package zone

import (
	"strings"
	"testing"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/composenet"
	"github.com/troupe-sh/troupe/api/dockercompat"
)

// The namespaces a and b share a network. The namespace c only claims to be on it.
func TestPlainNamesDependOnTheClient(t *testing.T) {
	onShared := map[string]string{composenet.LabelPrefix + "shared": "true"}
	onDefault := map[string]string{composenet.LabelPrefix + "default": "true"}
	e := New(options()).Edit()
	add := func(namespace, name, address, aliases string, admitted ...string) {
		s := clusterIPService(name, address)
		s.Namespace = namespace
		s.Annotations = map[string]string{dockercompat.AliasesAnnotation: aliases}
		s.Labels = map[string]string{"app.kubernetes.io/managed-by": "troupe-compose"}
		e.Service(s)
		peers := []networkingv1.NetworkPolicyPeer{{
			PodSelector:       &metav1.LabelSelector{MatchLabels: onShared},
			NamespaceSelector: &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{{Values: admitted}}},
		}}
		e.Policy(&networkingv1.NetworkPolicy{ObjectMeta: s.ObjectMeta, Spec: networkingv1.NetworkPolicySpec{Ingress: []networkingv1.NetworkPolicyIngressRule{{From: peers}}}})
	}
	add("a", "db", "10.96.1.1", "db.example.org", "a", "b")
	add("b", "db", "10.96.2.1", "", "a", "b")
	add("b", "app", "10.96.2.2", "my_app,example.com,localhost", "a", "b")
	add("a", "stopped", corev1.ClusterIPNone, "my_stopped", "a", "b")
	add("b", "stopped", "10.96.2.4", "my_stopped", "a", "b")
	add("b", "private", "10.96.2.3", "")
	add("c", "stranger", "10.96.3.1", "", "a", "b", "c")
	z := e.Done(1)
	for _, c := range []struct {
		namespace  string
		labels     map[string]string
		name, want string
	}{
		{"a", onShared, "DB.", "10.96.1.1"},
		{"b", onShared, "db.", "10.96.2.1"},
		{"a", onShared, "db.example.org.", "10.96.1.1"},
		{"a", onShared, "my_app.", "10.96.2.2"},
		{"a", onShared, "app.a.svc.cluster.local.", "10.96.2.2"},
		{"a", onShared, "db.a.svc.cluster.local.", "10.96.1.1"},
		{"a", onShared, "stopped.", ""},
		{"a", onShared, "stopped.a.svc.cluster.local.", ""},
		{"a", onShared, "my_stopped.", ""},
		{"a", onShared, "example.com.", "forwarded"},
		{"a", onShared, "example.com.a.svc.cluster.local.", ""},
		{"a", onShared, "localhost.", "forwarded"},
		{"a", onShared, "private.", "forwarded"},
		{"a", onShared, "stranger.", "forwarded"},
		{"c", onShared, "app.", "forwarded"},
		{"a", onDefault, "app.", "forwarded"},
		{"a", nil, "db.", "forwarded"},
	} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: c.namespace, Labels: c.labels}}
		answer, inZone := z.LookupFor(pod, c.name, dns.TypeA)
		var got []string
		if !inZone {
			got = append(got, "forwarded")
		}
		for _, r := range answer.Answer {
			got = append(got, r.(*dns.A).A.String())
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s for a pod in %s with %v: got %q, want %q", c.name, c.namespace, c.labels, got, c.want)
		}
	}
}
