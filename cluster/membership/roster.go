package membership

import "slices"

// Roster is the members of one moment. It finds one without a look at all, which is done for
// each message. Where several give the same name or address, the first counts.
type Roster struct {
	all     []Member
	servers []Member
	// Places in all.
	named, at, serving map[string]int
}

func newRoster(all []Member) *Roster {
	r := &Roster{all: all, named: make(map[string]int, len(all)), at: make(map[string]int, len(all)), serving: make(map[string]int, len(all))}
	for i, m := range slices.Backward(all) {
		r.named[m.Node], r.at[m.Address], r.serving[m.TLS] = i, i, i
	}
	delete(r.serving, "")
	for _, m := range all {
		if m.Is(Server) {
			r.servers = append(r.servers, m)
		}
	}
	return r
}

// Roster is the members as they are now.
func (m *Membership) Roster() *Roster {
	all := m.Members()
	r := m.roster.Load()
	if r == nil || len(r.all) != len(all) || len(all) > 0 && &r.all[0] != &all[0] {
		r = newRoster(all)
		m.roster.Store(r)
	}
	return r
}

// Servers are those who say that they have that role, sorted by node.
func (r *Roster) Servers() []Member { return r.servers }

// Named is the member of that node.
func (r *Roster) Named(node string) (Member, bool) { return r.find(r.named, node) }

// Serving is the member that listens there by TLS.
func (r *Roster) Serving(address string) (Member, bool) { return r.find(r.serving, address) }

// foundAt is the member whose actors are reached there.
func (r *Roster) foundAt(address string) (Member, bool) { return r.find(r.at, address) }

func (r *Roster) find(in map[string]int, text string) (Member, bool) {
	i, ok := in[text]
	if !ok {
		return Member{}, false
	}
	return r.all[i], true
}
