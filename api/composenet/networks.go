package composenet

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/api/composelabels"
)

// Networks are the networks that a cluster's NetworkPolicies form.
type Networks struct {
	getNamespace func(name string) *corev1.Namespace
	policies     []*networkingv1.NetworkPolicy // oldest first
	byPolicy     map[*networkingv1.NetworkPolicy][]*member
	byLabel      map[string][]*network // several if tenants use the same name
}

type network struct {
	origin
	members   []*member
	standings map[string]standing // by namespace
}

// member is one policy on one network.
type member struct {
	membership
	policy                    *networkingv1.NetworkPolicy
	label, namespace, project string
	requested                 bool     // the policy is as "troupe compose" writes it, without a list of namespaces
	network                   *network // nil until [Networks.add]
}

// Read returns the networks of stored policies. getNamespace returns nil for a missing namespace.
func Read(policies []*networkingv1.NetworkPolicy, getNamespace func(name string) *corev1.Namespace) *Networks {
	byAge := func(a, b *networkingv1.NetworkPolicy) int {
		return a.CreationTimestamp.Compare(b.CreationTimestamp.Time)
	}
	all := &Networks{
		getNamespace: getNamespace,
		policies:     slices.SortedStableFunc(slices.Values(policies), byAge),
		byPolicy:     map[*networkingv1.NetworkPolicy][]*member{},
		byLabel:      map[string][]*network{},
	}
	var unrecorded []*member
	for _, policy := range all.policies {
		all.byPolicy[policy] = membersOf(policy)
		for _, m := range all.byPolicy[policy] {
			if m.Founder == (founder{}) {
				unrecorded = append(unrecorded, m)
			} else {
				all.add(m)
			}
		}
	}
	all.adopt(unrecorded)
	return all
}

func membersOf(policy *networkingv1.NetworkPolicy) (members []*member) {
	recorded := recordedMemberships(policy)
	for label, peers := range peersOf(policy) {
		m := &member{membership: recorded[label], policy: policy, label: label, namespace: policy.Namespace, project: policy.Labels[composelabels.Project]}
		m.requested = listedNamespaces(peers[0]) == nil
		m.External = declaresExternal(peers[0], m.membership)
		members = append(members, m)
	}
	slices.SortFunc(members, func(a, b *member) int { return cmp.Compare(a.label, b.label) })
	return members
}

// add puts m on the network that its membership names.
func (all *Networks) add(m *member) {
	n := all.find(m.label, func(n *network) bool { return n.Founder == m.Founder })
	if n == nil {
		n = &network{origin: m.origin, standings: map[string]standing{}}
		all.byLabel[m.label] = append(all.byLabel[m.label], n)
	}
	n.User = cmp.Or(n.User, m.User)
	n.members = append(n.members, m)
	if !n.includes(m.namespace) || n.standings[m.namespace] == unverified {
		n.standings[m.namespace] = m.Standing
	}
	m.network = n
}

// adopt adds the members that an older server has stored. That server connected all projects with a network of one
// name if any of them declared it external.
func (all *Networks) adopt(members []*member) {
	creators := filter(members, func(m *member) bool { return !m.External })
	externals := filter(members, func(m *member) bool { return m.External })
	sharedLabels := sets.New[string]()
	for _, m := range externals {
		sharedLabels.Insert(m.label)
	}
	for _, m := range slices.Concat(creators, externals) {
		joined := all.find(m.label, func(n *network) bool { return n.includes(m.namespace) })
		switch sameName := all.byLabel[m.label]; {
		case joined != nil:
			m.origin, m.Standing = joined.origin, joined.standings[m.namespace]
		case sharedLabels.Has(m.label) && len(sameName) > 0:
			m.origin, m.Standing = sameName[0].origin, unverified
		default:
			m.origin, m.Standing = all.newOrigin(m, ""), regular
		}
		all.add(m)
	}
}

// Outdated returns new versions of the policies that do not admit exactly their networks' members.
func (all *Networks) Outdated() (updated []*networkingv1.NetworkPolicy) {
	for _, policy := range all.policies {
		members := all.byPolicy[policy]
		if len(members) == 0 {
			continue
		}
		if desired := withMemberships(policy, members); !equality.Semantic.DeepEqual(policy, desired) {
			updated = append(updated, desired)
		}
	}
	return updated
}

// admittedNamespaces returns the sorted namespaces whose pods on the network can reach m. An unverified member keeps
// the access that it had, which is to the services that declare the network external, and gains no more.
func (m *member) admittedNamespaces() (namespaces []string) {
	standings := m.network.standings
	for namespace := range standings {
		bothVerified := standings[namespace] != unverified && standings[m.namespace] != unverified
		if namespace == m.namespace || m.External || bothVerified {
			namespaces = append(namespaces, namespace)
		}
	}
	slices.Sort(namespaces)
	return namespaces
}

// owner returns the namespace whose editors can add members to n.
func (all *Networks) owner(n *network) string {
	if m := n.oldest(lateCreator); m != nil {
		return m.namespace
	}
	if founderExists := all.asFounder(n.Founder.Namespace) == n.Founder; founderExists {
		return n.Founder.Namespace
	}
	return cmp.Or(n.oldest(regular), n.members[0]).namespace
}

// newOrigin returns the origin of a network whose first member is m.
func (all *Networks) newOrigin(m *member, user string) origin {
	o := origin{Founder: all.asFounder(m.namespace), User: user}
	if !m.External {
		o.Creator = m.project
	}
	return o
}

func (all *Networks) asFounder(name string) founder {
	f := founder{Namespace: name}
	if namespace := all.getNamespace(name); namespace != nil {
		f.UID = namespace.UID
	}
	return f
}

func (all *Networks) find(label string, matches func(*network) bool) *network {
	return first(all.byLabel[label], matches)
}

func (n *network) includes(namespace string) bool {
	_, included := n.standings[namespace]
	return included
}

// oldest returns the first member with a standing, or nil.
func (n *network) oldest(s standing) *member {
	return first(n.members, func(m *member) bool { return m.Standing == s })
}

// creator returns the project that has created n, or "".
func (n *network) creator() string {
	if m := n.oldest(lateCreator); m != nil {
		return m.project
	}
	return n.Creator
}

func first[T any](list []*T, matches func(*T) bool) *T {
	if i := slices.IndexFunc(list, matches); i >= 0 {
		return list[i]
	}
	return nil
}

func filter[T any](list []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), func(item T) bool { return !keep(item) })
}
