package identity

import "slices"

// Request is what a node sends to a server to check or change its [Claim], which binds its identity to one
// address and so excludes clones. The client certificate identifies the node.
type Request struct {
	Address string `json:"address,omitempty"` // of the sender's TLS port
	Claim   Claim  `json:"claim,omitzero"`    // the server records it durably before it responds
	Probe   bool   `json:"probe,omitempty"`   // asks for Response.Original
	Verify  bool   `json:"verify,omitempty"`  // asks for Response.Leads
}

// Response describes a server, and what it knows of the sender of the request.
type Response struct {
	Machine string `json:"-"` // from the server's certificate
	Dialed  string `json:"-"` // the address at which the server was reached
	Legacy  bool   `json:"-"` // the server's release has no claims

	Address string `json:"address"`
	Host    string `json:"host,omitempty"`   // Address, but outside any mesh
	Moving  bool   `json:"moving,omitempty"` // the server's own address change is not accepted yet
	Voting  bool   `json:"voting,omitempty"` // the server is a Raft voter and is not catching up
	Leads   bool   `json:"leads,omitempty"`  // a quorum has just confirmed it as the leader

	Holder   Claim    `json:"holder,omitzero"`   // the latest claim for the sender's identity
	Original Sighting `json:"original,omitzero"` // whether a copy of the sender runs at Holder's address

	Servers   ServerList `json:"servers,omitzero"`
	Claims    Claims     `json:"claims,omitempty"`    // of the servers
	Addresses []string   `json:"addresses,omitempty"` // at which other servers may be
}

// Presence is whether a node runs at an address.
type Presence int

// The results of a probe, from the weakest evidence to the strongest.
const (
	Absent       Presence = iota
	Unresponsive          // the port is open, but the request timed out
	Running
)

// Sighting is the result of a probe.
type Sighting struct {
	Address  string   `json:"address"`
	Presence Presence `json:"presence"`
}

// ServerList has the servers of a cluster as of a journal sequence number.
type ServerList struct {
	Sequence uint64            `json:"sequence"`
	Nodes    map[string]string `json:"nodes"` // names by machine ID
}

// Latest returns the newer list.
func (l ServerList) Latest(other ServerList) ServerList {
	if other.Sequence > l.Sequence {
		return other
	}
	return l
}

// Quorum returns the sorted addresses of servers that have a quorum without the server self;
// nil if the responses show none.
func (l ServerList) Quorum(self string, responses []Response) (addresses []string) {
	leads := false
	voters := map[string]bool{}
	for _, r := range responses {
		l = l.Latest(r.Servers)
		otherVoter := r.Machine != self && (r.Voting || r.Legacy)
		if otherVoter && !voters[r.Machine] {
			leads = leads || r.Leads
			voters[r.Machine] = true
			addresses = append(addresses, r.Address)
		}
	}
	majority := len(voters) > len(l.Nodes)/2
	if !leads && !majority { // a confirmed leader also proves a quorum
		return nil
	}
	slices.Sort(addresses)
	return addresses
}
