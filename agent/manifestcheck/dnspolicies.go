package manifestcheck

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// This file finds the policies that select the pods of cluster DNS, which Troupe does not have. A rule of Kubernetes
// and one of Cilium share no field name, so the same functions read both, also in a chart's values.

const noDNSPods = "cluster DNS runs on each node and has no kube-dns pods"

var (
	ciliumPolicyKind            = schema.GroupKind{Group: "cilium.io", Kind: "CiliumNetworkPolicy"}
	ciliumClusterwidePolicyKind = schema.GroupKind{Group: "cilium.io", Kind: "CiliumClusterwideNetworkPolicy"}
)

func isCiliumPolicy(o *object) bool {
	return o.kind() == ciliumPolicyKind || o.kind() == ciliumClusterwidePolicyKind
}

// enforcement describes what enforces the policies of the input.
type enforcement struct {
	dns         netip.Addr
	byAddon     bool
	byCilium    bool     // it gives the DNS address the identity "host", which no ipBlock matches
	clusterwide []fields // Cilium's egress rules for all pods
}

func (c *cluster) enforcementOf(objects []*object) enforcement {
	e := enforcement{dns: c.agent.Services.DNS()}
	e.byCilium = installs(objects, "cilium") || slices.ContainsFunc(objects, isCiliumPolicy)
	installsOther := installs(objects, "tigera-operator") || installs(objects, "kube-router")
	e.byAddon = e.byCilium || installsOther || !c.settings.NetworkPolicies
	for _, o := range objects {
		selector, found, _ := unstructured.NestedMap(o.Object, "spec", "endpointSelector")
		if o.kind() == ciliumClusterwidePolicyKind && found && len(selector) == 0 {
			e.clusterwide = append(e.clusterwide, objectsAt(o.Object, "spec.egress")...)
		}
	}
	return e
}

// installs reports whether the input has a chart or an image of that name.
func installs(objects []*object, name string) bool {
	isChart := func(c chart) bool { return c.name == name }
	isContainer := func(c fields) bool { return imageName(stringAt(c, "image")) == name }
	return slices.ContainsFunc(objects, func(o *object) bool {
		return slices.ContainsFunc(o.charts, isChart) || slices.ContainsFunc(containersOf(o), isContainer)
	})
}

// addDNSPolicyFindings warns about the policies that would block DNS. The built-in enforcement never does, so
// a NetworkPolicy gets only a note unless an add-on enforces it.
func (c *cluster) addDNSPolicyFindings(objects []*object) (notes []string) {
	e := c.enforcementOf(objects)
	inspect := func(o *object, at *field.Path, spec fields) {
		rules := objectsAt(spec, "egress")
		switch i := e.brokenRule(rules); {
		case i < 0:
		case e.byAddon:
			o.warn(fmt.Sprintf("%s: %s, so this rule does not allow DNS under a CNI add-on: remove it, and %s (docs/operate/cni.md)", at.Child("egress").Index(i), noDNSPods, e.remedy(rules[i])))
		default:
			notes = []string{fmt.Sprintf("%s, which policies in the input select: the built-in enforcement always allows DNS, but with a CNI add-on's, %s", noDNSPods, e.remedy(rules[i]))}
		}
	}
	for _, o := range objects {
		if o.kind() == policyKind || isCiliumPolicy(o) {
			walk(nil, o.Object, func(at *field.Path, spec fields) { inspect(o, at, spec) }) // Cilium's kinds have a spec, or a list of specs
			if spec, _ := o.Object["spec"].(fields); isDNSSelector(spec["podSelector"]) || isDNSSelector(spec["endpointSelector"]) {
				o.warn("spec: " + noDNSPods + ", so this policy applies to nothing: leave it out")
			}
		}
		for _, chart := range o.charts {
			walk(field.NewPath("values"), chart.values, func(at *field.Path, spec fields) { inspect(o, at, spec) })
		}
	}
	return notes
}

// brokenRule returns the index of an egress rule that selects the pods of cluster DNS, unless another rule does
// its job. It returns -1 if there is none.
func (e enforcement) brokenRule(rules []fields) int {
	return slices.IndexFunc(rules, func(rule fields) bool {
		replaces := func(other fields) bool {
			keepsProxy := usesDNSProxy(other) || !usesDNSProxy(rule)
			return e.allowsDNS(other) && keepsProxy
		}
		return selectsDNSPods(rule) && !slices.ContainsFunc(slices.Concat(rules, e.clusterwide), replaces)
	})
}

func (e enforcement) remedy(broken fields) string {
	switch {
	case usesDNSProxy(broken):
		return "allow port 53 with toEntities: [host] and the same rules.dns, on which toFQDNs depends"
	case e.byCilium:
		return "allow port 53 with toEntities: [host] in a policy of Cilium"
	}
	return fmt.Sprintf("allow port 53 to the ipBlock %s/32", e.dns)
}

// usesDNSProxy reports whether a rule sends queries through Cilium's DNS proxy, on which toFQDNs depends.
func usesDNSProxy(rule fields) bool {
	return slices.ContainsFunc(objectsAt(rule, "toPorts"), func(ports fields) bool { return len(objectsAt(ports, "rules.dns")) > 0 })
}

// selectsDNSPods reports whether an egress rule names the pods or the Service of cluster DNS, or port 53 in all of kube-system
// or in all namespaces.
func selectsDNSPods(rule fields) bool {
	forDNS := slices.Contains(portsOf(rule), "53")
	for _, peer := range objectsAt(rule, "to") {
		pods, _ := peer["podSelector"].(fields)
		namespaces, hasNamespaces := peer["namespaceSelector"].(fields)
		allNamespaces := hasNamespaces && len(namespaces) == 0
		inKubeSystem := allNamespaces || requires(namespaces, corev1.LabelMetadataName, metav1.NamespaceSystem)
		allOfKubeSystem := inKubeSystem && len(pods) == 0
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

// allowsDNS reports whether an egress rule lets pods reach port 53 at the address of cluster DNS.
func (e enforcement) allowsDNS(rule fields) bool {
	if ports := portsOf(rule); len(ports) > 0 && !slices.Contains(ports, "53") {
		return false
	}
	includesHost := func(entity string) bool { return slices.Contains([]string{"host", "cluster", "all"}, entity) }
	hasAddress := func(cidr string) bool {
		prefix, err := netip.ParsePrefix(cidr)
		return err == nil && prefix.Contains(e.dns)
	}
	isDNSBlock := func(peer fields) bool {
		return hasAddress(stringAt(peer, "ipBlock.cidr")) && !slices.ContainsFunc(stringsAt(peer, "ipBlock.except"), hasAddress)
	}
	anyDestination := len(rule) == 1 && (rule["ports"] != nil || rule["toPorts"] != nil)
	toHost := slices.ContainsFunc(stringsAt(rule, "toEntities"), includesHost)
	toAddress := !e.byCilium && slices.ContainsFunc(objectsAt(rule, "to"), isDNSBlock)
	return anyDestination || toHost || toAddress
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
