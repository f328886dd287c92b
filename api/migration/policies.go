package migration

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// builtInIngress is the name of the ingress's Service, and the application name by which policies select its proxies.
const builtInIngress = "troupe-ingress"

// The usual labels for the name of an application and of a namespace.
var (
	appLabels       = []string{"app.kubernetes.io/name", "app"}
	namespaceLabels = []string{corev1.LabelMetadataName, "name"}
)

// policyWarnings reports a NetworkPolicy that admits Traefik's pods or namespace, but not the built-in ingress in
// their place. Egress rules need no change, because a pod can always reach the proxy on its own node.
func policyWarnings(c Cluster, policy *networkingv1.NetworkPolicy) []string {
	path := traefikOnlyPeer(policy)
	if path == "" || isInstalled(c, traefik) {
		return nil
	}
	return []string{fmt.Sprintf("%s: Traefik is not installed, and the policy blocks the built-in ingress of other nodes: "+
		"admit the pods with the label app.kubernetes.io/name=%s in kube-system", path, builtInIngress)}
}

// traefikOnlyPeer returns the path of the first selector that admits Traefik, or "" if there is none, or if the
// built-in ingress is admitted too.
func traefikOnlyPeer(policy *networkingv1.NetworkPolicy) (path string) {
	const pathFormat = "spec.ingress[%d].from[%d]"
	allOfKubeSystem := func(peer networkingv1.NetworkPolicyPeer) bool {
		return peer.PodSelector.Size() == 0 && asksFor(peer.NamespaceSelector, []string{corev1.LabelMetadataName}, metav1.NamespaceSystem)
	}
	for i, rule := range policy.Spec.Ingress {
		admitsKubeSystem := slices.ContainsFunc(rule.From, allOfKubeSystem)
		for j, peer := range rule.From {
			switch {
			case asksFor(peer.PodSelector, appLabels, builtInIngress):
				return ""
			case admitsKubeSystem: // only in this rule: another may have other ports
			case asksFor(peer.PodSelector, appLabels, traefik):
				path = cmp.Or(path, fmt.Sprintf(pathFormat, i, j)+".podSelector")
			case asksFor(peer.NamespaceSelector, namespaceLabels, traefik), asksFor(peer.NamespaceSelector, namespaceLabels, "traefik-system"):
				path = cmp.Or(path, fmt.Sprintf(pathFormat, i, j)+".namespaceSelector")
			}
		}
	}
	return path
}

// asksFor reports whether selector names value for one of the label keys.
func asksFor(selector *metav1.LabelSelector, keys []string, value string) bool {
	return selector != nil && slices.ContainsFunc(keys, func(key string) bool {
		return selector.MatchLabels[key] == value || slices.ContainsFunc(selector.MatchExpressions, func(e metav1.LabelSelectorRequirement) bool {
			return e.Key == key && e.Operator == metav1.LabelSelectorOpIn && slices.Contains(e.Values, value)
		})
	})
}
