package scheduler

// topology assigns an integer ID to each domain (value) of one node label, so that filtering and scoring
// hundreds of nodes needs no label lookups.
type topology struct {
	label     string
	domainIDs map[string]int // by label value
	domainOf  []int          // by nodeInfo.index; noDomain if the node lacks the label
	seen      []bool         // by domain ID + 1; all false between calls of countDomains
}

const noDomain = -1

func (s *state) topology(label string) *topology {
	t := s.topologies[label]
	if t == nil {
		t = &topology{label: label, domainIDs: map[string]int{}}
		for _, ni := range s.sortedNodes {
			t.updateNode(ni)
		}
		s.topologies[label] = t
	}
	return t
}

// updateNode records the node's current domain.
func (t *topology) updateNode(ni *nodeInfo) {
	for len(t.domainOf) <= ni.index {
		t.domainOf = append(t.domainOf, noDomain)
	}
	t.domainOf[ni.index] = noDomain
	if ni.node == nil {
		return
	}
	if value, ok := ni.node.Labels[t.label]; ok {
		if _, known := t.domainIDs[value]; !known {
			t.domainIDs[value] = len(t.domainIDs)
		}
		t.domainOf[ni.index] = t.domainIDs[value]
	}
}

// countDomains counts the distinct domains, including noDomain, of the nodes for which counts is true. Its
// cost is independent of the cluster's size.
func (t *topology) countDomains(nodes []*nodeInfo, counts func(i int) bool) (domains int) {
	for len(t.seen) <= len(t.domainIDs) {
		t.seen = append(t.seen, false)
	}
	for i, ni := range nodes {
		slot := t.domainOf[ni.index] + 1 // noDomain gets slot 0
		if !t.seen[slot] && counts(i) {
			t.seen[slot] = true
			domains++
		}
	}
	for _, ni := range nodes {
		t.seen[t.domainOf[ni.index]+1] = false
	}
	return domains
}

// dropCaches drops all counts, and the topologies that no existingTerm uses.
func (s *state) dropCaches() {
	s.dropCounts()
	clear(s.topologies)
	for _, term := range s.terms {
		s.topologies[term.label] = term.topology
	}
}
