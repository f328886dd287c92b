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

// record is a node's registration in Consul.
type record struct {
	membership.Member
	Life    string // identifies one run of the node's agent
	Passing bool   `json:"-"` // its health checks pass
	Created uint64 `json:"-"` // Consul's Raft index at registration; lower is earlier
}

// view is the cluster's membership according to Consul. It does no I/O; callers pass in the time.
type view struct {
	self        record
	ttl         time.Duration             // see Config.TTL
	members     map[string]record         // by machine ID; excludes this node
	missing     map[string]*missingMember // members that Consul does not list as healthy
	wasListed   bool                      // Consul has listed this run of the agent
	unavailable bool                      // a request has failed since the last update
	graceUntil  time.Time                 // until then, members may still be registering again after an outage
	removals    map[string]int            // how often a member was removed, by Life
	warned      map[string]bool           // the cluster and machine IDs that a warning has been returned for
}

// missingMember is a member that Consul no longer lists. It is removed only if a probe fails, and is
// not probed before probeAt.
type missingMember struct {
	probeAt   time.Time
	probing   bool // a probe is in flight
	successes int  // the number of successful probes
}

// maxProbeInterval limits the backoff between probes of a live member that Consul does not list.
const maxProbeInterval = 30 * time.Second

func newView(self record, ttl time.Duration, cached []record) *view {
	v := &view{
		self: self, ttl: ttl, unavailable: true, // until the first response
		members: map[string]record{}, missing: map[string]*missingMember{}, removals: map[string]int{}, warned: map[string]bool{},
	}
	for _, r := range cached {
		if r.Machine != self.Machine && r.Cluster == self.Cluster {
			v.members[r.Machine] = r
		}
	}
	return v
}

// markUnavailable records that a request failed or that its response was incomplete.
func (v *view) markUnavailable() { v.unavailable = true }

// update applies Consul's records. It returns the members to probe, and new warnings for the operator.
//
// After an outage, or if at least two members and half of all disappear in one update, probes wait for
// one TTL: Consul has probably lost the registrations, and the nodes will register again.
func (v *view) update(now time.Time, records []record) (toProbe []record, warnings []string) {
	if v.unavailable {
		v.unavailable = false
		v.graceUntil = now.Add(v.ttl)
		for _, m := range v.missing {
			if m.probeAt.Before(v.graceUntil) {
				m.probeAt = v.graceUntil
			}
		}
	}
	present, warnings := v.selectMembers(records)
	newlyMissing := 0
	for machine := range v.members {
		if _, ok := present[machine]; !ok && v.missing[machine] == nil {
			v.missing[machine] = &missingMember{}
			newlyMissing++
		}
	}
	clusterSize := len(v.members) + 1 // including this node
	massLoss := newlyMissing > 1 && 2*newlyMissing >= clusterSize
	for machine, m := range v.missing {
		if _, ok := present[machine]; ok {
			delete(v.missing, machine)
			continue
		}
		present[machine] = v.members[machine] // it stays a member until a probe fails
		if m.probeAt.IsZero() && (massLoss || now.Before(v.graceUntil)) {
			m.probeAt = now.Add(v.ttl)
		}
		if !m.probing && !now.Before(m.probeAt) {
			m.probing = true
			toProbe = append(toProbe, v.members[machine])
		}
	}
	v.members = present
	return toProbe, warnings
}

// recordProbe applies the result of a probe, and removes a member that is not alive.
func (v *view) recordProbe(now time.Time, r record, alive bool) {
	m := v.missing[r.Machine]
	if m == nil || !m.probing || v.members[r.Machine].Life != r.Life {
		return // Consul lists the member again
	}
	m.probing = false
	if alive {
		interval := v.ttl << min(m.successes, 8) // doubles with each success; the cap prevents overflow
		m.probeAt = now.Add(min(interval, maxProbeInterval))
		m.successes++
		return
	}
	v.removals[r.Life]++
	delete(v.missing, r.Machine)
	delete(v.members, r.Machine)
}

// nextProbe returns when the next probe is due, or zero if none is scheduled.
func (v *view) nextProbe() (at time.Time) {
	for _, m := range v.missing {
		if !m.probing && (at.IsZero() || m.probeAt.Before(at)) {
			at = m.probeAt
		}
	}
	return at
}

// selectMembers returns this cluster's healthy records, at most one per machine ID and node name.
func (v *view) selectMembers(records []record) (present map[string]record, warnings []string) {
	present = map[string]record{}
	byNode := map[string]record{v.self.Node: v.self}
	for _, r := range byPrecedence(records) {
		_, duplicate := present[r.Machine]
		switch {
		case !r.Passing || r.Machine == v.self.Machine || duplicate:
			continue
		case r.Cluster != v.self.Cluster:
			warnings = v.warnOnce(warnings, r.Cluster, fmt.Sprintf("another cluster with the same name is registered in Consul: %s, with node %s at %s; its nodes are ignored: rename one of the two clusters (--cluster)", r.Cluster, r.Node, r.Address))
			continue
		}
		if other, taken := byNode[r.Node]; taken {
			warnings = v.warnOnce(warnings, r.Machine, fmt.Sprintf("two nodes have the name %q: %s at %s, and %s at %s, which is ignored: rename one of the two nodes (--name)", r.Node, other.Machine, other.Address, r.Machine, r.Address))
			continue
		}
		byNode[r.Node] = r
		present[r.Machine] = r
	}
	return present, warnings
}

// byPrecedence returns a sorted copy of records. The node that registered first comes first, so
// that it keeps a contested name. Of one node's registrations, the newest comes first.
func byPrecedence(records []record) []record {
	firstCreated := make(map[string]uint64, len(records)) // by machine ID
	for _, r := range records {
		if first, ok := firstCreated[r.Machine]; !ok || r.Created < first {
			firstCreated[r.Machine] = r.Created
		}
	}
	return slices.SortedFunc(slices.Values(records), func(a, b record) int {
		return cmp.Or(
			cmp.Compare(firstCreated[a.Machine], firstCreated[b.Machine]),
			cmp.Compare(a.Machine, b.Machine),
			cmp.Compare(b.Created, a.Created),
		)
	})
}

func (v *view) warnOnce(warnings []string, key, text string) []string {
	if v.warned[key] {
		return warnings
	}
	v.warned[key] = true
	return append(warnings, text)
}

// listed reports whether records include this run of the agent, and whether another agent has replaced
// it. Until this run has been listed, another registration is that of a killed predecessor.
func (v *view) listed(records []record) (itself, another bool) {
	for _, r := range records {
		if r.Machine == v.self.Machine {
			itself = itself || r.Life == v.self.Life
			another = another || r.Life != v.self.Life
		}
	}
	v.wasListed = v.wasListed || itself
	return itself, another && !itself && v.wasListed
}

// all returns the members, including this node, sorted by name.
func (v *view) all() []record {
	out := append(slices.Collect(maps.Values(v.members)), v.self)
	slices.SortFunc(out, func(a, b record) int { return strings.Compare(a.Node, b.Node) })
	return out
}

// id returns a member's ID in protoactor. A returning member gets a new ID, because protoactor blocks
// the ID of a member that has left.
func (v *view) id(r record) string {
	if n := v.removals[r.Life]; n > 0 {
		return fmt.Sprintf("%s~%d", r.Life, n)
	}
	return r.Life
}
