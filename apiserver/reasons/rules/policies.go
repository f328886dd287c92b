package rules

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// This file evaluates NetworkPolicies against the stored objects, to name one that blocks a connection. A user who
// cannot read them learns only that one does, as an attempt to connect would show.

const networkPolicies = "networkpolicies.networking.k8s.io"

// policyRule is an ingress or egress rule of a NetworkPolicy.
type policyRule struct {
	namespace string
	peers     []networkingv1.NetworkPolicyPeer
	ports     []networkingv1.NetworkPolicyPort
}

// isolation holds the NetworkPolicies that select a pod in one direction, and their rules.
type isolation struct {
	policies []api.Key
	rules    []policyRule
}

func isolationOf(v view.View, p *corev1.Pod, direction networkingv1.PolicyType) (i isolation) {
	if p == nil || p.Spec.HostNetwork {
		return i
	}
	for _, record := range v.Public().List(networkPolicies, p.Namespace) {
		policy := journal.MustDecode[*networkingv1.NetworkPolicy](record)
		if !slices.Contains(policy.Spec.PolicyTypes, direction) || !selects(&policy.Spec.PodSelector, p.Labels) {
			continue
		}
		i.policies = append(i.policies, record.Key)
		if direction == networkingv1.PolicyTypeIngress {
			for _, r := range policy.Spec.Ingress {
				i.rules = append(i.rules, policyRule{p.Namespace, r.From, r.Ports})
			}
		} else {
			for _, r := range policy.Spec.Egress {
				i.rules = append(i.rules, policyRule{p.Namespace, r.To, r.Ports})
			}
		}
	}
	return i
}

// allows reports whether the policies allow a connection to the port of to. matches reports whether a rule's peer,
// in a policy of namespace, selects the other end of the connection.
func (i isolation) allows(to graph.Endpoint, matches func(namespace string, peer networkingv1.NetworkPolicyPeer) bool) bool {
	return len(i.policies) == 0 || slices.ContainsFunc(i.rules, func(r policyRule) bool {
		return ingress.PolicyPortsMatch(r.ports, to.Pod, to.Protocol, to.Port) &&
			(len(r.peers) == 0 || slices.ContainsFunc(r.peers, func(peer networkingv1.NetworkPolicyPeer) bool { return matches(r.namespace, peer) }))
	})
}

// peerMatcher returns the matcher of [isolation.allows] for one end of a connection. p can be nil.
func peerMatcher(v view.View, p *corev1.Pod, address string) func(string, networkingv1.NetworkPolicyPeer) bool {
	return func(namespace string, peer networkingv1.NetworkPolicyPeer) bool {
		if peer.IPBlock != nil {
			contains := func(cidr string) bool {
				prefix, err := netip.ParsePrefix(cidr)
				ip, _ := netip.ParseAddr(address) // no prefix contains the zero address
				return err == nil && prefix.Contains(ip)
			}
			return contains(peer.IPBlock.CIDR) && !slices.ContainsFunc(peer.IPBlock.Except, contains)
		}
		if p == nil || p.Spec.HostNetwork || !selects(peer.PodSelector, p.Labels) {
			return false
		}
		if peer.NamespaceSelector == nil {
			return p.Namespace == namespace
		}
		home := v.Public().Object(api.Key{Resource: "namespaces", Name: p.Namespace})
		return home != nil && selects(peer.NamespaceSelector, home.GetLabels())
	}
}

func anyPeer(string, networkingv1.NetworkPolicyPeer) bool { return true }

// peerExists is the matcher of [isolation.allows] for peers that have a pod, or a workload that
// creates such pods. It assumes that one exists where the user cannot list them.
func peerExists(v view.View, namespace string, peer networkingv1.NetworkPolicyPeer) bool {
	v = v.Optional()
	hasPod := func(namespace string) bool {
		return slices.ContainsFunc([]string{"pods", "deployments.apps", "statefulsets.apps", "daemonsets.apps", "cronjobs.batch"}, func(resource string) bool {
			return !v.NeedList(resource, namespace) ||
				slices.ContainsFunc(v.List(resource, namespace), func(r *journal.Record) bool { return selects(peer.PodSelector, graph.PodLabels(reconcile.Object(r))) })
		})
	}
	hasProxy := !v.Missing(ingressnet.Service)
	selectsProxy := func() bool { // by the ingress proxy's labels, without an address
		matches := peerMatcher(v, ingressnet.ProxyPod(ingressapi.HTTPPort), "")
		return matches(namespace, peer)
	}
	switch {
	case peer.IPBlock != nil, hasProxy && selectsProxy():
		return true
	case peer.NamespaceSelector == nil:
		return hasPod(namespace)
	case !v.NeedList("pods", "") || !v.NeedList("namespaces", ""):
		return true
	}
	return slices.ContainsFunc(v.List("namespaces", ""), func(r *journal.Record) bool {
		return selects(peer.NamespaceSelector, journal.MustDecode[*corev1.Namespace](r).Labels) && hasPod(r.Key.Name)
	})
}

// selects reports whether a selector matches. A nil selector matches everything.
func selects(selector *metav1.LabelSelector, set map[string]string) bool {
	if selector == nil {
		return true
	}
	compiled, err := metav1.LabelSelectorAsSelector(selector)
	return err == nil && compiled.Matches(labels.Set(set))
}

// policyNames names the first few policies of i that the user can read.
func policyNames(v view.View, i isolation) string {
	var names []string
	for _, key := range i.policies {
		if len(names) < reconcile.Named && v.Optional().Need(key) {
			names = append(names, key.Name)
		}
	}
	switch len(names) {
	case 0:
		return "a NetworkPolicy"
	case 1:
		return "NetworkPolicy " + names[0]
	}
	return "NetworkPolicies " + strings.Join(names, ", ")
}

// PoliciesBlockingProxy names the NetworkPolicies that keep another node's ingress proxy, which has the address proxy,
// from an endpoint. It returns "" if the connection is allowed. It is for "troupe check", and authorizes nothing.
func PoliciesBlockingProxy(state *journal.State, e graph.Endpoint, proxy netip.Addr) string {
	var none view.Sources
	v := view.New(view.Request{}, state, none, rights.Unrestricted())
	i := isolationOf(v, e.Pod, networkingv1.PolicyTypeIngress)
	if i.allows(e, peerMatcher(v, ingressnet.ProxyPod(ingressapi.HTTPPort), proxy.String())) {
		return ""
	}
	return policyNames(v, i)
}
