package feed

import (
	"strings"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// sessionIndex finds the sessions (worker nodes' open watch streams) that a change affects, so that the server need
// not check all of them. Only synced sessions count: one that is still catching up reads the change from the history
// instead. A source is a ConfigMap or Secret, which a node receives if its pods reference it. Server.mu guards the
// index.
type sessionIndex struct {
	byNode   map[string]*session
	bySource map[api.Key]map[*session]struct{} // synced sessions, by referenced ConfigMap or Secret
}

// affectedBy returns the synced sessions whose node-specific objects the change c may affect. The caller handles the
// objects that all nodes receive. features holds the [Selector]s with which other parts of Troupe add objects to a
// node's stream.
func (s *sessionIndex) affectedBy(c journal.Changed, features *selectors) (all []*session) {
	add := func(node string) {
		sess := s.byNode[node]
		// The only possible duplicate is a pod's node, which its old and new versions both name.
		duplicate := len(all) > 0 && all[0] == sess
		if sess != nil && sess.synced && !duplicate {
			all = append(all, sess)
		}
	}
	switch key := keyOf(c); {
	case key.Resource == nodeResource:
		add(key.Name)
	case key.Resource == podResource:
		// A stored pod has index terms, one of which names its node, so the pod need not be decoded.
		for _, r := range []*journal.Record{c.Old, c.New} {
			if r == nil {
				continue
			}
			for _, term := range r.Index {
				if node, ok := strings.CutPrefix(term, api.OnNode("")); ok { // api.OnNode appends the node's name to a prefix
					add(node)
				}
			}
		}
	case features.isCandidate(key):
		// A feature may select this object for any node's feed, so every session must check it.
		for node := range s.byNode {
			add(node)
		}
	case isSource(key.Resource):
		for sess := range s.bySource[key] {
			all = append(all, sess)
		}
	}
	return all
}

// setReferenced records whether c's node references source.
func (s *sessionIndex) setReferenced(c *session, source api.Key, referenced bool) {
	if !referenced {
		delete(s.bySource[source], c)
		if len(s.bySource[source]) == 0 {
			delete(s.bySource, source)
		}
		return
	}
	if s.bySource[source] == nil {
		s.bySource[source] = map[*session]struct{}{}
	}
	s.bySource[source][c] = struct{}{}
}
