package convert

import (
	"cmp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/composenet"
)

// ingressProxy can reach every service, as the host can in Docker, so that the user's own Ingresses work too.
var ingressProxy = networkingv1.NetworkPolicyPeer{
	NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{corev1.LabelMetadataName: metav1.NamespaceSystem}},
	PodSelector:       &metav1.LabelSelector{MatchLabels: map[string]string{"app.kubernetes.io/name": "troupe-ingress"}},
}

// joinNetworks adds a NetworkPolicy that admits the service's networks, and anyone to its published ports.
func (s *service) joinNetworks() {
	if s.pod.Spec.HostNetwork {
		return
	}
	var peers []networkingv1.NetworkPolicyPeer
	internal := s.isInternal()
	networks := s.networks()
	for _, key := range sortedKeys(networks) {
		peers = append(peers, s.joinNetwork(key, networks[key]))
	}
	spec := networkingv1.NetworkPolicySpec{
		PodSelector: metav1.LabelSelector{MatchLabels: s.serviceLabels()},
		PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress},
	}
	if internal {
		spec.PolicyTypes = append(spec.PolicyTypes, networkingv1.PolicyTypeEgress)
	}
	if len(peers) > 0 { // a rule without peers would allow everything
		spec.Ingress = []networkingv1.NetworkPolicyIngressRule{{From: append(slices.Clip(peers), ingressProxy)}}
		if internal {
			spec.Egress = []networkingv1.NetworkPolicyEgressRule{{To: peers}}
		}
	}
	var public networkingv1.NetworkPolicyIngressRule
	for _, port := range s.published {
		public.Ports = append(public.Ports, networkingv1.NetworkPolicyPort{Protocol: &port.Protocol, Port: &port.TargetPort})
	}
	if len(public.Ports) > 0 {
		spec.Ingress = append(spec.Ingress, public)
	}
	policy := &networkingv1.NetworkPolicy{ObjectMeta: s.metadata(""), Spec: spec}
	if name := s.config.ContainerName; name != "" {
		policy.Annotations = map[string]string{composenet.ContainerNameAnnotation: strings.ToLower(name)}
	}
	s.addSharedObject("networking.k8s.io/v1", "NetworkPolicy", policy)
	s.checkNetworkNames(networks)
}

// checkNetworkNames reports the names that do not resolve on the same networks as in Docker.
func (s *service) checkNetworkNames(networks types.Networks) {
	aliasesOn := func(key string) []string {
		return ptr.Deref(s.config.Networks[key], types.ServiceNetworkConfig{}).Aliases
	}
	keys := sortedKeys(networks)
	for _, key := range keys {
		for _, alias := range aliasesOn(key) {
			isOnAll := !slices.ContainsFunc(keys, func(other string) bool { return !slices.Contains(aliasesOn(other), alias) })
			if !isOnAll {
				s.warnf("networks", "the alias %q applies on all networks of the service; choose one that is unique on each, and list it there", alias)
			}
		}
		for _, name := range append(slices.Clone(aliasesOn(key)), s.config.ContainerName) {
			if bool(networks[key].External) && strings.Contains(name, ".") {
				s.warnf("networks", "other projects cannot resolve %q; give them a name without a dot", name)
			}
		}
	}
}

// isInternal reports whether none of the service's networks connects it to the outside.
func (s *service) isInternal() bool {
	for _, network := range s.networks() {
		if !network.Internal {
			return false
		}
	}
	return true
}

// networks returns the networks of a service that is not on the host's.
func (s *service) networks() types.Networks {
	networks := types.Networks{}
	for key := range s.config.Networks {
		networks[key] = s.project.Networks[key]
	}
	switch mode := s.config.NetworkMode; {
	case mode == "none", len(networks) > 0:
	case mode == "", mode == "default", mode == "bridge":
		key := cmp.Or(mode, "default")
		networks[key] = types.NetworkConfig{Name: s.project.Name + "_" + key}
	default:
		networks[mode] = types.NetworkConfig{Name: mode, External: true}
	}
	return networks
}

// joinNetwork labels the pod as a member of a network, and returns the selector of all members. The server fills
// in their namespaces; see package composenet.
func (s *service) joinNetwork(key string, network types.NetworkConfig) networkingv1.NetworkPolicyPeer {
	report := s.about("network", key)
	if !slices.Contains([]string{"", "default", "bridge", "overlay"}, network.Driver) {
		report.failf("driver", `%s is not supported; use "network_mode: host", or request an additional pod network in the service's annotations`, network.Driver)
	}
	label := composenet.LabelPrefix + uniqueName(network.Name)
	s.pod.Labels[label] = "true"
	peer := networkingv1.NetworkPolicyPeer{PodSelector: &metav1.LabelSelector{MatchLabels: map[string]string{label: "true"}}}
	if network.External {
		peer.NamespaceSelector = &metav1.LabelSelector{}
	}
	return peer
}
