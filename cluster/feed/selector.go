package feed

import (
	"slices"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Selector adds a feature's objects, such as Ingresses, to the feeds (the watch streams of worker nodes).
// Raise viewVersion when the selection changes.
type Selector struct {
	// Shared are resources that every node receives in full.
	Shared []string

	// Scopes are the resources, each optionally with a namespace, from which the functions below
	// select for each node. They can be nil if there are no scopes.
	Scopes []api.Key
	// Candidate reports whether an object with this key can be selected for any node.
	Candidate func(api.Key) bool
	// ForNode returns the filter of the candidates for a node with a view version; nil selects none.
	ForNode func(s *journal.State, node string, version uint32) func(*journal.Record) bool
	// Sources returns the ConfigMaps and Secrets that come with a selected object.
	Sources func(*journal.Record) []api.Key
	// Invalidates reports whether a change outdates the results of ForNode: all of them or, for a
	// change of a Node, that node's. The nodes then get a new base (a full snapshot).
	Invalidates func(api.Key, journal.Changed) bool
}

// selectors are all of a server's selectors, with the resources that follow from them.
type selectors struct {
	perNode   []Selector
	shared    []string // sent unfiltered to every node
	resources []string // all that can appear in a feed
}

func newSelectors(all []Selector) *selectors {
	s := &selectors{
		shared:    []string{"endpointslices.discovery.k8s.io", "namespaces", api.NetworkPolicies, api.RuntimeClasses, serviceResource},
		resources: []string{api.ConfigMaps, nodeResource, podResource, api.Secrets},
	}
	for _, one := range append([]Selector{certificateSelector}, all...) {
		s.shared = append(s.shared, one.Shared...)
		for _, scope := range one.Scopes {
			s.resources = append(s.resources, scope.Resource)
		}
		if len(one.Scopes) > 0 {
			s.perNode = append(s.perNode, one)
		}
	}
	s.resources = append(s.resources, s.shared...)
	slices.Sort(s.resources)
	s.resources = slices.Compact(s.resources)
	return s
}

func (s *selectors) isCandidate(key api.Key) bool {
	return slices.ContainsFunc(s.perNode, func(one Selector) bool { return one.Candidate(key) })
}

// needNewBase reports whether the changes require a new full snapshot for node, or for all nodes if node
// is "".
func (s *selectors) needNewBase(node string, changes ...journal.Changed) bool {
	return slices.ContainsFunc(changes, func(c journal.Changed) bool {
		key := keyOf(c)
		isOtherNode := key.Resource == nodeResource && key.Name != node
		return !isOtherNode && slices.ContainsFunc(s.perNode, func(one Selector) bool { return one.Invalidates(key, c) })
	})
}
