package membership

import "slices"

// Roster is a snapshot of the members, indexed because every message needs a lookup. If several members have
// the same name or address, the first wins.
type Roster struct {
	all     []Member
	servers []Member
	// Indexes into all.
	byName, byAddress, byTLSAddress map[string]int
}

func newRoster(all []Member) *Roster {
	r := &Roster{all: all, byName: make(map[string]int, len(all)), byAddress: make(map[string]int, len(all)), byTLSAddress: make(map[string]int, len(all))}
	for i, m := range slices.Backward(all) { // backward, so that the first overwrites the others
		r.byName[m.Node] = i
		r.byAddress[m.Address] = i
		r.byTLSAddress[m.TLS] = i
	}
	delete(r.byTLSAddress, "")
	for _, m := range all {
		if m.Is(Server) {
			r.servers = append(r.servers, m)
		}
	}
	return r
}

// Roster returns the current roster.
func (m *Membership) Roster() *Roster {
	all := m.Members()
	r := m.roster.Load()
	if r == nil || !r.builtFrom(all) {
		r = newRoster(all)
		m.roster.Store(r)
	}
	return r
}

// builtFrom reports whether r indexes this very slice. Providers never modify a slice that they have returned.
func (r *Roster) builtFrom(all []Member) bool {
	return len(r.all) == len(all) && (len(all) == 0 || &r.all[0] == &all[0])
}

// Servers returns the members that claim the server role, sorted by name.
func (r *Roster) Servers() []Member { return r.servers }

// Named returns the member with that node name.
func (r *Roster) Named(node string) (Member, bool) { return r.find(r.byName, node) }

// Serving returns the member with that TLS address.
func (r *Roster) Serving(address string) (Member, bool) { return r.find(r.byTLSAddress, address) }

// withAddress returns the member with that address for actor messages.
func (r *Roster) withAddress(address string) (Member, bool) { return r.find(r.byAddress, address) }

func (r *Roster) find(in map[string]int, text string) (Member, bool) {
	i, ok := in[text]
	if !ok {
		return Member{}, false
	}
	return r.all[i], true
}
