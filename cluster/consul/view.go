package consul

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/cluster/membership"
)

// record is a machine as Consul has it.
type record struct {
	membership.Member
	Life    string // of its agent
	Passing bool   `json:"-"`
	Created uint64 `json:"-"` // Consul's index
}

// view is who is believed to be there. It reads no clock and asks nobody.
type view struct {
	self    record
	ttl     time.Duration
	members map[string]record    // by machine; without this one
	missing map[string]*absentee // members that Consul does not show as alive
	stood   bool                 // this machine was registered as it now lives
	away    bool                 // Consul does not answer, or did not a moment ago
	calm    time.Time            // from then on its word about who is missing counts
	returns map[string]int       // how often a life was lost and came back
	warned  map[string]bool
}

// absentee is a member that is missing and not given up: not before until, and
// then only if it does not answer itself.
type absentee struct {
	until    time.Time
	asked    bool // and its answer is waited for
	answered int  // how often it did
}

// askedSeldom is the longest time between two questions to a member that is there
// and that Consul does not show.
const askedSeldom = 30 * time.Second

func newView(self record, ttl time.Duration, known []record) *view {
	v := &view{
		self: self, ttl: ttl, away: true, // until it answers
		members: map[string]record{}, missing: map[string]*absentee{}, returns: map[string]int{}, warned: map[string]bool{},
	}
	for _, r := range known {
		if r.Machine != self.Machine && r.Cluster == self.Cluster {
			v.members[r.Machine] = r
		}
	}
	return v
}

// lost notes that Consul did not answer, or not with all there is.
func (v *view) lost() { v.away = true }

// update takes in what Consul says. It returns those that are to be asked
// themselves whether they are there, and what an operator must know, once.
//
// Who is missing is not asked at once when Consul was away or when half of the
// members and more than one go in one update: then it is Consul that has lost
// them, and they register again. They are kept for one TTL.
func (v *view) update(now time.Time, records []record) (ask []record, warnings []string) {
	if v.away {
		v.away = false
		v.calm = now.Add(v.ttl)
		for _, m := range v.missing {
			if m.until.Before(v.calm) {
				m.until = v.calm
			}
		}
	}
	present, warnings := v.pick(records)
	fresh := 0
	for machine := range v.members {
		if _, ok := present[machine]; !ok && v.missing[machine] == nil {
			v.missing[machine] = &absentee{}
			fresh++
		}
	}
	many := fresh > 1 && 2*fresh >= len(v.members)+1
	for machine, m := range v.missing {
		if _, ok := present[machine]; ok {
			delete(v.missing, machine)
			continue
		}
		present[machine] = v.members[machine]
		if m.until.IsZero() && (many || now.Before(v.calm)) {
			m.until = now.Add(v.ttl)
		}
		if !m.asked && !now.Before(m.until) {
			m.asked = true
			ask = append(ask, v.members[machine])
		}
	}
	v.members = present
	return ask, warnings
}

// answered takes in whether a member that was asked is there. One that is not is
// none any more.
func (v *view) answered(now time.Time, r record, there bool) {
	m := v.missing[r.Machine]
	if m == nil || !m.asked || v.members[r.Machine].Life != r.Life {
		return // it is back
	}
	m.asked = false
	if there {
		m.until = now.Add(min(v.ttl<<min(m.answered, 8), askedSeldom))
		m.answered++
		return
	}
	v.returns[r.Life]++
	delete(v.missing, r.Machine)
	delete(v.members, r.Machine)
}

// again is when who is missing is to be looked for once more; zero: no one is.
func (v *view) again() (at time.Time) {
	for _, m := range v.missing {
		if !m.asked && (at.IsZero() || m.until.Before(at)) {
			at = m.until
		}
	}
	return at
}

// pick picks the records that count: of this cluster, alive, each machine and
// each name once.
func (v *view) pick(records []record) (present map[string]record, warnings []string) {
	present = map[string]record{}
	byNode := map[string]record{v.self.Node: v.self}
	records = slices.Clone(records)
	// The older of two with one name is the one that was believed first; of one
	// machine the newer counts, and stands first therefore.
	slices.SortFunc(records, func(a, b record) int {
		if a.Machine == b.Machine {
			return cmp.Compare(b.Created, a.Created)
		}
		return cmp.Compare(a.Created, b.Created)
	})
	for _, r := range records {
		_, twice := present[r.Machine]
		switch {
		case !r.Passing || r.Machine == v.self.Machine || twice:
			continue
		case r.Cluster != v.self.Cluster:
			warnings = v.warn(warnings, r.Cluster, fmt.Sprintf("another cluster with the same name is registered in Consul: %s, with node %s at %s; its nodes are ignored: rename one of the two clusters (--cluster)", r.Cluster, r.Node, r.Address))
			continue
		}
		if other, taken := byNode[r.Node]; taken {
			warnings = v.warn(warnings, r.Machine, fmt.Sprintf("two nodes have the name %q: %s at %s, and %s at %s, which is ignored: rename one of the two nodes (--name)", r.Node, other.Machine, other.Address, r.Machine, r.Address))
			continue
		}
		byNode[r.Node] = r
		present[r.Machine] = r
	}
	return present, warnings
}

func (v *view) warn(warnings []string, key, text string) []string {
	if v.warned[key] {
		return warnings
	}
	v.warned[key] = true
	return append(warnings, text)
}

// listed tells whether this machine stands among records as its agent now lives,
// and whether another agent has taken its place. Before it has stood there, that
// is its own of before, which was killed.
func (v *view) listed(records []record) (itself, another bool) {
	for _, r := range records {
		if r.Machine == v.self.Machine {
			itself = itself || r.Life == v.self.Life
			another = another || r.Life != v.self.Life
		}
	}
	v.stood = v.stood || itself
	return itself, another && !itself && v.stood
}

// all are the members, this machine among them, by node.
func (v *view) all() []record {
	out := append(slices.Collect(maps.Values(v.members)), v.self)
	slices.SortFunc(out, func(a, b record) int { return strings.Compare(a.Node, b.Node) })
	return out
}

// id is what protoactor knows a member by. It never believes in one again that
// it has lost, so who comes back has another.
func (v *view) id(r record) string {
	if n := v.returns[r.Life]; n > 0 {
		return fmt.Sprintf("%s~%d", r.Life, n)
	}
	return r.Life
}
