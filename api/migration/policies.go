package migration

import (
	"fmt"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// policyWarnings reports a NetworkPolicy that admits Traefik's pods, but not the built-in ingress in their place.
func policyWarnings(c Cluster, policy *networkingv1.NetworkPolicy) []string {
	const builtIn = "troupe-ingress"
	var fieldPath string
	for i, rule := range policy.Spec.Ingress {
		for j, peer := range rule.From {
			switch {
			case namesApp(peer.PodSelector, builtIn):
				return nil
			case fieldPath == "" && namesApp(peer.PodSelector, traefik):
				fieldPath = fmt.Sprintf("spec.ingress[%d].from[%d].podSelector", i, j)
			}
		}
	}
	if fieldPath == "" || isInstalled(c, traefik) {
		return nil
	}
	return []string{fmt.Sprintf("%s: Traefik is not installed, and the policy blocks the built-in ingress of other nodes: "+
		"admit the pods with the label app.kubernetes.io/name=%s in kube-system", fieldPath, builtIn)}
}

// namesApp reports whether selector asks for pods of an application by one of the usual labels.
func namesApp(selector *metav1.LabelSelector, app string) bool {
	return selector != nil && slices.ContainsFunc([]string{"app.kubernetes.io/name", "app"}, func(key string) bool {
		return selector.MatchLabels[key] == app || slices.ContainsFunc(selector.MatchExpressions, func(e metav1.LabelSelectorRequirement) bool {
			return e.Key == key && e.Operator == metav1.LabelSelectorOpIn && slices.Contains(e.Values, app)
		})
	})
}
