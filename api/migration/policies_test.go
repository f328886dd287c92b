package migration

import (
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A million empty peers fit into one request, and the warnings run before validation. With quadratic work, this test
// would not finish.
func TestTraefikIsFoundAmongAMillionPeers(t *testing.T) {
	peers := make([]networkingv1.NetworkPolicyPeer, 1_000_000)
	peers[len(peers)-1].PodSelector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": "traefik"}}
	policy := &networkingv1.NetworkPolicy{Spec: networkingv1.NetworkPolicySpec{Ingress: []networkingv1.NetworkPolicyIngressRule{{From: peers}}}}
	if got, want := traefikOnlyPeer(policy), "spec.ingress[0].from[999999].podSelector"; got != want {
		t.Errorf("got the path %q, want %q", got, want)
	}
}
