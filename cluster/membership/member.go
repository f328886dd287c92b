package membership

import (
	"cmp"
	"slices"

	"github.com/asynkron/protoactor-go/cluster"
)

// Member is a node's unverified description of itself. It gives the node's addresses; only the certificate
// presented there proves its identity.
type Member struct {
	Node    string // the node name
	Machine string // the machine ID
	Cluster string // the cluster's ID
	Roles   []string
	Address string // host:port of protoactor's remote
	TLS     string // host:port for clients and other nodes
	Outside string // host:port at which a server in the WireGuard mesh accepts new nodes
	Version string // of its agent
}

// Server is the role of the nodes that store the journal.
const Server = "server"

// Is reports whether m has a role.
func (m Member) Is(role string) bool { return slices.Contains(m.Roles, role) }

// Equal reports whether all fields of m and o are equal.
func (m Member) Equal(o Member) bool {
	return m.Node == o.Node && m.Machine == o.Machine && m.Cluster == o.Cluster && slices.Equal(m.Roles, o.Roles) &&
		m.Address == o.Address && m.TLS == o.TLS && m.Outside == o.Outside && m.Version == o.Version
}

// Sort orders members by node name, then machine ID.
func Sort(members []Member) {
	slices.SortFunc(members, func(a, b Member) int {
		return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.Machine, b.Machine))
	})
}

// Changed is the event that a [Provider] publishes in the actor system when its members may
// have changed.
type Changed struct{}

// Provider keeps this node registered, discovers the others, and passes them to a [Topology]. Its StartMember
// returns immediately, even if its directory is unavailable.
type Provider interface {
	cluster.ClusterProvider
	// Members returns the latest topology, sorted and including this node. A node that is registered twice appears
	// once. A returned slice is never modified.
	Members() []Member
}

// Locator is a Provider that also chooses among a node's possible addresses.
type Locator interface {
	Provider
	// LocateActors returns a node's current address for actor messages; "" if it is unknown. connected is
	// the result of [Membership.Caller].
	LocateActors(node, connected string) string
}
