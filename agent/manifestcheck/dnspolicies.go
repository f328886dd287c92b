package manifestcheck

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// This file finds the policies that select the pods of cluster DNS, which Troupe does not have. A rule of Kubernetes
// and one of Cilium share no field name, so the same functions read both, also in a chart's values.

var (
	ciliumPolicyKinds = []string{"CiliumNetworkPolicy", "CiliumClusterwideNetworkPolicy"}
	// policyEnforcers are the names of the charts and images of CNI add-ons that enforce NetworkPolicies.
	policyEnforcers = []string{"cilium", "tigera-operator", "kube-router"}
)

func isCiliumPolicy(o *object) bool {
	return o.kind().Group == "cilium.io" && slices.Contains(ciliumPolicyKinds, o.item.Kind)
}

// addDNSPolicyFindings warns about the policies that would block DNS. The built-in enforcement never does, so
// a NetworkPolicy gets only a note unless an add-on enforces it.
func (c *cluster) addDNSPolicyFindings(objects []*object) (notes []string) {
	dns := c.agent.Services.DNS()
	addonEnforces := !c.settings.NetworkPolicies || hasPolicyEnforcer(objects)
	const noPods = "cluster DNS runs on each node and has no kube-dns pods"
	inspect := func(o *object, at *field.Path, spec fields) {
		rules := objectsAt(spec, "egress")
		i := slices.IndexFunc(rules, selectsDNSPods)
		if i < 0 || slices.ContainsFunc(rules, func(rule fields) bool { return allowsNodeDNS(rule, dns) }) {
			return
		}
		remedy := fmt.Sprintf("allow port 53 to the ipBlock %s/32", dns)
		isCiliumRule := rules[i]["to"] == nil
		if isCiliumRule {
			remedy = "allow port 53 with toEntities: [host]"
		}
		if addonEnforces || isCiliumRule {
			o.warn(fmt.Sprintf("%s: %s, so the CNI add-on blocks DNS despite this rule: %s (docs/operate/cni.md)", at.Child("egress").Index(i), noPods, remedy))
		} else {
			notes = []string{fmt.Sprintf("%s, which NetworkPolicies in the input select: the built-in enforcement always allows DNS, but with a CNI add-on's, %s", noPods, remedy)}
		}
	}
	for _, o := range objects {
		if o.kind() == policyKind || isCiliumPolicy(o) {
			walk(nil, o.Object, func(at *field.Path, spec fields) { // Cilium's kinds have a spec, or a list of specs
				inspect(o, at, spec)
				appliesToDNSPods := isDNSSelector(spec["podSelector"]) || isDNSSelector(spec["endpointSelector"])
				if appliesToDNSPods && at.String() == "spec" {
					o.warn("spec: " + noPods + ", so this policy applies to nothing: leave it out")
				}
			})
		}
		for _, chart := range o.charts {
			walk(field.NewPath("values"), chart.values, func(at *field.Path, spec fields) { inspect(o, at, spec) })
		}
	}
	return notes
}

// hasPolicyEnforcer reports whether the input installs a CNI add-on that enforces NetworkPolicies, or relies on one.
func hasPolicyEnforcer(objects []*object) bool {
	isEnforcerChart := func(c chart) bool { return slices.Contains(policyEnforcers, c.name) }
	isEnforcerContainer := func(c fields) bool { return slices.Contains(policyEnforcers, imageName(stringAt(c, "image"))) }
	return slices.ContainsFunc(objects, func(o *object) bool {
		return isCiliumPolicy(o) || slices.ContainsFunc(o.charts, isEnforcerChart) || slices.ContainsFunc(containersOf(o), isEnforcerContainer)
	})
}

// selectsDNSPods reports whether an egress rule names the pods or the Service of cluster DNS, or port 53 in all of kube-system.
func selectsDNSPods(rule fields) bool {
	forDNS := slices.Contains(portsOf(rule), "53")
	for _, peer := range objectsAt(rule, "to") {
		pods, _ := peer["podSelector"].(fields)
		allOfKubeSystem := len(pods) == 0 && requires(peer["namespaceSelector"], corev1.LabelMetadataName, metav1.NamespaceSystem)
		if isDNSSelector(pods) || forDNS && allOfKubeSystem {
			return true
		}
	}
	for _, selector := range objectsAt(rule, "toEndpoints") {
		labels, _ := selector["matchLabels"].(fields)
		allOfKubeSystem := len(labels) == 1 && requires(selector, "io.kubernetes.pod.namespace", metav1.NamespaceSystem)
		if isDNSSelector(selector) || forDNS && allOfKubeSystem {
			return true
		}
	}
	return slices.ContainsFunc(objectsAt(rule, "toServices"), func(s fields) bool { return stringAt(s, "k8sService.serviceName") == "kube-dns" })
}

func isDNSSelector(selector any) bool {
	return requires(selector, "k8s-app", "kube-dns") || requires(selector, "k8s-app", "coredns")
}

// requires reports whether a label selector names value for key. Cilium's keys can start with a source, such as "k8s:".
func requires(selector any, key, value string) bool {
	s, _ := selector.(fields)
	isKey := func(written string) bool { return written == key || strings.HasSuffix(written, ":"+key) }
	labels, _ := s["matchLabels"].(fields)
	for written, v := range labels {
		if isKey(written) && v == value {
			return true
		}
	}
	return slices.ContainsFunc(objectsAt(s, "matchExpressions"), func(e fields) bool {
		return isKey(stringAt(e, "key")) && e["operator"] == "In" && slices.Contains(stringsAt(e, "values"), value)
	})
}

// allowsNodeDNS reports whether an egress rule lets pods reach port 53 at the address of cluster DNS.
func allowsNodeDNS(rule fields, dns netip.Addr) bool {
	if ports := portsOf(rule); len(ports) > 0 && !slices.Contains(ports, "53") {
		return false
	}
	includesHost := func(entity string) bool { return slices.Contains([]string{"host", "cluster", "all"}, entity) }
	hasAddress := func(cidr string) bool {
		prefix, err := netip.ParsePrefix(cidr)
		return err == nil && prefix.Contains(dns)
	}
	isDNSBlock := func(peer fields) bool {
		return hasAddress(stringAt(peer, "ipBlock.cidr")) && !slices.ContainsFunc(stringsAt(peer, "ipBlock.except"), hasAddress)
	}
	anyDestination := len(rule) == 1 && (rule["ports"] != nil || rule["toPorts"] != nil)
	return anyDestination || slices.ContainsFunc(stringsAt(rule, "toEntities"), includesHost) || slices.ContainsFunc(objectsAt(rule, "to"), isDNSBlock)
}

// portsOf returns the ports of a rule. Cilium writes them as strings.
func portsOf(rule fields) (ports []string) {
	for _, group := range append(objectsAt(rule, "toPorts"), rule) {
		for _, p := range objectsAt(group, "ports") {
			ports = append(ports, fmt.Sprint(p["port"]))
		}
	}
	return ports
}
