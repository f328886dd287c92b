package ingresses

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// nodeSummary is what the nodes report about their proxies.
type nodeSummary struct {
	serving         int             // Ready nodes with an open port
	enabled         int             // nodes that do not have the ingress turned off
	addresses       []string        // of the serving nodes, sorted
	ownAddresses    map[string]bool // all nodes' addresses, and the ingress's floating addresses
	hasPortConflict bool            // something else uses a port of the ingress on some node
	problems        []ingress.Problem
	unselectable    []string // the serving nodes whose proxy has no address in the pod network
}

// addresses returns the addresses that an Ingress's status lists.
func (s *state) addresses(nodes nodeSummary) (all []networkingv1.IngressLoadBalancerIngress) {
	for _, ip := range nodes.addresses {
		all = append(all, networkingv1.IngressLoadBalancerIngress{IP: ip})
	}
	return all
}

// summarizeNodes collects the addresses and problems of the ingress proxies from all Nodes.
func summarizeNodes(hub *journal.Hub) nodeSummary {
	summary := nodeSummary{ownAddresses: map[string]bool{}}
	nodesByConflict := map[string][]string{} // nodes, by what uses which port
	conflicts := map[string]phrase.Text{}    // the message for each key of nodesByConflict
	failures := map[string][]string{}        // nodes, by the error of their proxy
	for _, n := range journal.MustList[*corev1.Node](hub, "") {
		status := ingressapi.NodeStatusOf(n).ForIngresses()
		for _, a := range n.Status.Addresses {
			summary.ownAddresses[a.Address] = true
		}
		if !status.Disabled {
			summary.enabled++
		}
		if !nodecondition.InService(n) {
			continue
		}
		if len(status.Ports) > 0 {
			summary.serving++
			network := clusternet.OfNode(n)
			if network.CNI && !network.NoNetworkPolicies && !ingressnet.ProxyAddress(n).IsValid() {
				summary.unselectable = append(summary.unselectable, n.Name)
			}
			summary.addresses = append(summary.addresses, ingressapi.PublicAddresses(n)...)
		}
		for port, holder := range status.Conflicts {
			text := phrase.Format("port %d is not served because %s uses it", port, ingressapi.PortHolder(holder))
			conflict := text.String()
			conflicts[conflict] = text
			nodesByConflict[conflict] = append(nodesByConflict[conflict], n.Name)
			summary.hasPortConflict = true
		}
		if status.Error != "" {
			failures[status.Error] = append(failures[status.Error], n.Name)
		}
	}
	slices.SortFunc(summary.addresses, ingressapi.CompareAddresses)
	summary.addresses = slices.Compact(summary.addresses)
	for _, conflict := range firstKeys(nodesByConflict) {
		summary.problems = append(summary.problems, ingress.Problem{Reason: catalog.PortTaken, Blocks: true, Message: phrase.Format(
			"on %s, %s: free the port, or turn the ingress off there with --ingress=false", nodeList(nodesByConflict[conflict]), conflicts[conflict])})
	}
	for _, failure := range firstKeys(failures) {
		summary.problems = append(summary.problems, ingress.Problem{Reason: catalog.ProxyFailed, Blocks: true, Message: phrase.Format(
			"on %s, the proxy does not run: %s", nodeList(failures[failure]), failure)})
	}
	summary.useFloatingAddress(floating.Read(hub))
	return summary
}

// policyProblems warns a namespace with NetworkPolicies about the proxies that no selector matches.
// A proxy always reaches the pods on its own node.
func (summary nodeSummary) policyProblems(replica *journal.State, namespace string) []ingress.Problem {
	if len(summary.unselectable) == 0 || summary.enabled < 2 || len(replica.List(api.NetworkPolicies, namespace)) == 0 {
		return nil
	}
	return []ingress.Problem{{Reason: "ProxyNotSelectable", Message: phrase.Format(
		"NetworkPolicies cannot select the proxy on %s by its labels, because the CNI plugin has not given the host the first address of its pod CIDR: admit the host's addresses with an ipBlock", nodeList(summary.unselectable))}}
}

// firstKeys returns the first sorted keys of m, as many as an explanation lists by name.
func firstKeys(m map[string][]string) []string {
	keys := slices.Sorted(maps.Keys(m))
	return keys[:min(len(keys), reconcile.Named)]
}

func nodeList(names []string) string {
	switch n := len(names); {
	case n == 1:
		return "node " + names[0]
	case n > reconcile.Named:
		return fmt.Sprintf("nodes %s and %d more", strings.Join(names[:reconcile.Named], ", "), n-reconcile.Named)
	}
	return "nodes " + strings.Join(names, ", ")
}
