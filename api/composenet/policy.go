// Package composenet decides which namespaces share a Compose network.
//
// A pod on a network has that network's label, and its service has a NetworkPolicy with a peer that selects the label.
// "troupe compose" writes this peer without a namespaceSelector if the project creates the network, and with an empty
// one if the network is external. Both are only requests. The API server records the network that it grants in
// [Annotation], and replaces the selector with the list of the members' namespaces. A controller keeps the lists
// current. The policies are the only state, so a network exists as long as it has a member.
package composenet

import (
	"encoding/json"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/composelabels"
)

const (
	// LabelPrefix, a network's name and a hash of that name form the label of the pods on the network.
	LabelPrefix = "compose.troupe.sh/network-"
	// Annotation of a NetworkPolicy maps the labels of its networks to its memberships, in JSON. Clients cannot change it.
	Annotation = "compose.troupe.sh/memberships"
)

// OneOffPodLabel has the name of a pod of "troupe compose run". It marks that pod and its policy, which lacks the
// project's labels.
const OneOffPodLabel = "compose.troupe.sh/one-off-pod"

// founder is the namespace of a network's first member. It distinguishes networks of the same name. The UID keeps
// the network from a later namespace of that name, and from a tenant who wrote [Annotation] through an older server.
type founder struct {
	Namespace string    `json:"namespace"`
	UID       types.UID `json:"uid"`
}

// origin describes how a network began. Every member has a copy, so that it outlasts the founder's "down".
type origin struct {
	Founder founder `json:"founder"`
	User    string  `json:"user,omitempty"`    // empty if an older server admitted the first member
	Creator string  `json:"creator,omitempty"` // the first member's project, unless it declared the network external
}

// standing is a member's position in a network.
type standing string

const (
	regular standing = ""
	// lateCreator is a project that created the network after its first member had joined.
	lateCreator standing = "creator"
	// unverified is a member that an older server admitted, without authorization.
	unverified standing = "unverified"
)

// membership is a policy's entry in [Annotation].
type membership struct {
	origin
	Standing standing `json:"standing,omitempty"`
	External bool     `json:"external,omitempty"`
}

func recordedMemberships(policy *networkingv1.NetworkPolicy) (byLabel map[string]membership) {
	if err := json.Unmarshal([]byte(policy.Annotations[Annotation]), &byLabel); err != nil {
		return nil
	}
	return byLabel
}

// peersOf returns the peers that select the pods of networks, by label. Users' own policies have none.
func peersOf(policy *networkingv1.NetworkPolicy) map[string][]*networkingv1.NetworkPolicyPeer {
	if !composelabels.IsManaged(policy) && policy.Labels[OneOffPodLabel] == "" {
		return nil
	}
	byLabel := map[string][]*networkingv1.NetworkPolicyPeer{}
	collect := func(peers []networkingv1.NetworkPolicyPeer) {
		for i, peer := range peers {
			if peer.PodSelector == nil {
				continue
			}
			if labels := Labels(peer.PodSelector.MatchLabels); len(labels) == 1 {
				byLabel[labels[0]] = append(byLabel[labels[0]], &peers[i])
			}
		}
	}
	for _, rule := range policy.Spec.Ingress {
		collect(rule.From)
	}
	for _, rule := range policy.Spec.Egress {
		collect(rule.To)
	}
	return byLabel
}

// Labels returns the labels of networks among a pod's labels, in any order.
func Labels(podLabels map[string]string) (labels []string) {
	for label := range podLabels {
		if strings.HasPrefix(label, LabelPrefix) {
			labels = append(labels, label)
		}
	}
	return labels
}

// displayName returns a network's name as its label spells it.
func displayName(label string) string {
	withoutHash := label[:strings.LastIndexByte(label, '-')]
	return strings.TrimPrefix(withoutHash, LabelPrefix)
}

// Joins reports whether a policy is a member of any network.
func Joins(policy *networkingv1.NetworkPolicy) bool { return len(peersOf(policy)) > 0 }

// SharedWith returns, by label, the namespaces with which a stored policy's service shares names. It omits networks
// within one namespace. An unverified member shares none, or it could attract the other members' connections.
func SharedWith(policy *networkingv1.NetworkPolicy) map[string][]string {
	recorded := recordedMemberships(policy)
	byLabel := map[string][]string{}
	for label, peers := range peersOf(policy) {
		if namespaces := listedNamespaces(peers[0]); len(namespaces) > 1 && recorded[label].Standing != unverified {
			byLabel[label] = namespaces
		}
	}
	return byLabel
}

// listedNamespaces returns the list that the server has written to a peer, or nil if the peer is still a request.
func listedNamespaces(peer *networkingv1.NetworkPolicyPeer) []string {
	if peer.NamespaceSelector == nil || len(peer.NamespaceSelector.MatchExpressions) == 0 {
		return nil
	}
	return peer.NamespaceSelector.MatchExpressions[0].Values
}

// declaresExternal reports whether the project expects another one to create the network.
func declaresExternal(peer *networkingv1.NetworkPolicyPeer, recorded membership) bool {
	if listedNamespaces(peer) != nil {
		return recorded.External
	}
	return peer.NamespaceSelector != nil
}

// withMemberships returns a copy of policy that records its memberships, and admits the other members.
func withMemberships(policy *networkingv1.NetworkPolicy, members []*member) *networkingv1.NetworkPolicy {
	policy = policy.DeepCopy()
	peers := peersOf(policy)
	memberships := map[string]membership{}
	for _, m := range members {
		memberships[m.label] = m.membership
		selector := namespaceSelector(m)
		for _, peer := range peers[m.label] {
			peer.NamespaceSelector = selector
		}
	}
	encoded, _ := json.Marshal(memberships) // strings and booleans always have an encoding
	metav1.SetMetaDataAnnotation(&policy.ObjectMeta, Annotation, string(encoded))
	return policy
}

func namespaceSelector(m *member) *metav1.LabelSelector {
	namespaces := m.admittedNamespaces()
	if len(namespaces) == 1 && !m.External {
		return nil
	}
	return &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{
		{Key: corev1.LabelMetadataName, Operator: metav1.LabelSelectorOpIn, Values: namespaces},
	}}
}
