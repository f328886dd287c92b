package composenet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
)

// Client is the writer of a policy.
type Client struct {
	User    string
	CanEdit func(namespace string) bool
	Warn    func(message string)
	// Aliases returns the DNS aliases of a Service. Without it, container names are not checked.
	Aliases func(namespace, name string) []string
}

// Admit adds a client's policy to its networks, and returns the policy to store.
func (all *Networks) Admit(policy *networkingv1.NetworkPolicy, client Client) (*networkingv1.NetworkPolicy, error) {
	members := membersOf(policy)
	for _, m := range members {
		if err := all.grant(m, client); err != nil {
			return nil, err
		}
		all.add(m)
	}
	if err := all.checkContainerName(policy, members, client); err != nil {
		return nil, err
	}
	return withMemberships(policy, members), nil
}

// grant sets the origin and standing of m, whatever the client has written there.
func (all *Networks) grant(m *member, client Client) error {
	if n := all.current(m); n != nil {
		m.origin, m.Standing = n.origin, n.standings[m.namespace]
		if m.requested && client.CanEdit(all.owner(n)) { // completes what an older server did not record
			m.User = cmp.Or(m.User, client.User)
			if m.External && m.Standing == unverified {
				m.Standing = regular
			}
		}
		return nil
	}
	m.origin, m.Standing = all.newOrigin(m, client.User), regular
	others := filter(all.byLabel[m.label], func(n *network) bool { return n.Founder != m.Founder })
	permitted := filter(others, func(n *network) bool { return client.CanEdit(all.owner(n)) })
	switch {
	case len(others) == 0:
		return nil
	case !m.External:
		all.joinAsCreator(m, permitted, client)
		return nil
	case len(permitted) == 0:
		return fmt.Errorf(`network %q belongs to namespace %s, which user %q cannot edit: get the role edit there, or remove "external" to create a separate network`,
			displayName(m.label), all.owner(others[0]), client.User)
	}
	return all.joinAsExternal(m, permitted, client)
}

// current returns the network that m's namespace has already joined or founded, or nil.
func (all *Networks) current(m *member) *network {
	// A project that changes a network of its own to external means another project's.
	stays := func(n *network) bool { return !m.External || !n.isPrivateTo(m) }
	own := all.asFounder(m.namespace)
	joined := all.find(m.label, func(n *network) bool { return n.includes(m.namespace) && stays(n) })
	founded := all.find(m.label, func(n *network) bool { return n.Founder == own && stays(n) })
	return cmp.Or(joined, founded)
}

// isPrivateTo reports whether m's project has created n, and is its only member.
func (n *network) isPrivateTo(m *member) bool {
	return !slices.ContainsFunc(n.members, func(other *member) bool {
		return other.External || other.namespace != m.namespace || other.project != m.project
	})
}

// joinAsCreator joins an existing network, as Docker does, but only if the same user began it. A tenant could otherwise
// take a name, and wait for an administrator's project. Copies of one project in several namespaces also stay apart.
func (all *Networks) joinAsCreator(m *member, permitted []*network, client Client) {
	ofOtherProjects := filter(permitted, func(n *network) bool { return n.creator() != m.project })
	if len(ofOtherProjects) == 0 || m.project == "" { // a pod of "run" only follows its namespace
		return
	}
	n := first(ofOtherProjects, client.began)
	if n == nil {
		client.Warn(fmt.Sprintf(`network %q is separate from another user's network of that name in namespace %s: to join that one, declare it external`,
			displayName(m.label), all.owner(ofOtherProjects[0])))
		return
	}
	m.origin = n.origin
	if n.creator() == "" {
		m.Standing = lateCreator
	}
}

// joinAsExternal prefers a network that the same user began.
func (all *Networks) joinAsExternal(m *member, candidates []*network, client Client) error {
	if own := filter(candidates, client.began); len(own) > 0 {
		candidates = own
	}
	var owners []string
	for _, n := range candidates {
		owners = append(owners, all.owner(n))
	}
	if len(candidates) > 1 {
		return fmt.Errorf("the namespaces %s each have a network %q: give the one to join a unique name", strings.Join(owners, ", "), displayName(m.label))
	}
	if !client.began(candidates[0]) {
		client.Warn(fmt.Sprintf("network %q belongs to namespace %s, whose editors decide who else can join it", displayName(m.label), owners[0]))
	}
	m.origin = candidates[0].origin
	return nil
}

func (c Client) began(n *network) bool { return n.User == c.User }
