package scheduler

// topology numbers the domains of one label, so that a pod's look at hundreds of machines
// reads none of their labels.
type topology struct {
	label   string
	numbers map[string]int // of its values
	of      []int          // by machine.number; nowhere: it lacks the label
	seen    []bool         // by domain; all false between calls of distinct
}

const nowhere = -1

func (s *state) topology(label string) *topology {
	t := s.topologies[label]
	if t == nil {
		t = &topology{label: label, numbers: map[string]int{}}
		for _, m := range s.sorted {
			t.see(m)
		}
		s.topologies[label] = t
	}
	return t
}

// see takes the labels that a machine has now.
func (t *topology) see(m *machine) {
	for len(t.of) <= m.number {
		t.of = append(t.of, nowhere)
	}
	if t.of[m.number] = nowhere; m.node == nil {
		return
	}
	if value, ok := m.node.Labels[t.label]; ok {
		if _, known := t.numbers[value]; !known {
			t.numbers[value] = len(t.numbers)
		}
		t.of[m.number] = t.numbers[value]
	}
}

// distinct counts the domains of those machines that count; nowhere is one. It takes no
// longer in a larger cluster.
func (t *topology) distinct(among []*machine, counts func(i int) bool) (domains int) {
	for len(t.seen) <= len(t.numbers) {
		t.seen = append(t.seen, false)
	}
	for i, m := range among {
		if at := t.of[m.number] - nowhere; !t.seen[at] && counts(i) {
			t.seen[at], domains = true, domains+1
		}
	}
	for _, m := range among {
		t.seen[t.of[m.number]-nowhere] = false
	}
	return domains
}

// forget drops the counts, and the topologies that were theirs alone.
func (s *state) forget() {
	s.dropCounts()
	clear(s.topologies)
	for _, w := range s.wishes {
		s.topologies[w.label] = w.topology
	}
}
