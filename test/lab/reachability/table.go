// Package reachability specifies who can reach what in a cluster's network. test/long/reachability tests
// each cell with real packets, and "make docs" writes the table into the security model.
package reachability

import "slices"

// Mode is a way to set up the cluster's network.
type Mode string

// The modes. The last two use the routed pod network.
const (
	Routed            Mode = "routed"
	VXLAN             Mode = "vxlan"
	WireGuard         Mode = "wireguard"
	CNIBridge         Mode = "cni-bridge"
	AdditionalNetwork Mode = "additional-network"
	OtherProxy        Mode = "other-proxy"
)

// Modes lists all modes.
var Modes = []Mode{Routed, VXLAN, WireGuard, CNIBridge, AdditionalNetwork, OtherProxy}

// Sender is a column of the table.
type Sender int

// The senders.
const (
	Pod              Sender = iota
	IsolatedPod             // a NetworkPolicy denies all its egress
	ForgingPod              // sends from the address of another pod, a node or an outside host
	Host                    // a process on the target's node
	OtherNode               // a process on another node of the same LAN
	RemoteNode              // a node behind NAT at another site, or its pod
	Neighbour               // a host on the nodes' LAN, with routes to the cluster's ranges
	RemoteHost              // such a host at the other site
	ForgingNeighbour        // a neighbour that sends from the address of a pod that the policy admits
	senderCount
)

func (s Sender) String() string {
	return [senderCount]string{"pod", "isolated pod", "forging pod", "host", "other node", "remote node", "LAN neighbour", "remote host", "neighbour forging a pod IP"}[s]
}

// Target is a row of the table.
type Target string

// The targets.
const (
	PodIP               Target = "pod IP"
	IsolatedTarget      Target = "isolated pod" // at its own IP, a cluster IP and a node port
	ClusterIP           Target = "cluster IP"
	NodePort            Target = "node port"
	ClusterDNS          Target = "cluster DNS"
	AgentPorts          Target = "Troupe's authenticated ports"
	MeshAddress         Target = "those ports at a mesh address"
	Tunnel              Target = "VXLAN tunnel" // reached if the inner packet is delivered
	AdditionalInterface Target = "additional interface"
	RemoteBalancer      Target = "remote site's private LoadBalancer IP"
)

// Access is what happens to a sender's packets for a target.
type Access int

// The kinds of access.
const (
	NotApplicable Access = iota // the sender or the target does not exist, or they share no network
	Denied                      // no packet is delivered
	Allowed
	OwnNode // Allowed if the target is on the sender's node, and otherwise Denied
	Exposed // Troupe does not filter the packets, but the host's other software may
	// OneWayIfBound is Allowed, except that responses to a sender that binds its host's address bypass the
	// tunnel, so that a network that filters pod addresses drops them.
	OneWayIfBound
)

// cell is the access in all modes.
type cell struct {
	access    Access
	exception Access
	exceptIn  []Mode
	note      string // describes the exception
}

var (
	none = cell{access: NotApplicable}
	no   = cell{access: Denied}
	yes  = cell{access: Allowed}
	own  = cell{access: OwnNode}
	open = cell{access: Exposed}

	noInMesh   = cell{Exposed, Denied, []Mode{WireGuard}, "Closed with WireGuard."}
	yesUnbound = cell{Allowed, OneWayIfBound, []Mode{VXLAN}, "With VXLAN, clients that bind the host's address may get no response."}
)

type row struct {
	target Target
	only   Mode // the only mode with this target; empty if all have it
	cells  [senderCount]cell
}

// table has each row's cells in the order of the [Sender] constants.
var table = []row{
	{PodIP, "", [...]cell{yes, no, no, yes, yesUnbound, yes, noInMesh, noInMesh, noInMesh}},
	{IsolatedTarget, "", [...]cell{no, no, no, yes, no, no, no, no, noInMesh}},
	{ClusterIP, "", [...]cell{yes, no, no, yes, yesUnbound, yes, noInMesh, noInMesh, noInMesh}},
	{NodePort, "", [...]cell{yes, no, no, yes, yes, yes, yes, yes, noInMesh}},
	{ClusterDNS, "", [...]cell{yes, yes, no, yes, yes, yes, noInMesh, noInMesh, noInMesh}},
	{AgentPorts, "", [...]cell{yes, own, no, yes, yes, yes, yes, yes, noInMesh}},
	{MeshAddress, WireGuard, [...]cell{yes, own, no, yes, yes, yes, no, no, no}},
	{Tunnel, VXLAN, [...]cell{no, no, no, open, yes, none, open, open, no}},
	{AdditionalInterface, AdditionalNetwork, [...]cell{yes, open, open, none, none, none, yes, none, none}},
	{RemoteBalancer, WireGuard, [...]cell{no, no, no, none, no, yes, none, yes, none}},
}

// Pair identifies a cell of the table.
type Pair struct {
	From Sender
	To   Target
}

// Expectations returns the access of every cell that applies to a mode.
func Expectations(mode Mode) map[Pair]Access {
	cells := map[Pair]Access{}
	for _, r := range table {
		for sender := range senderCount {
			hasTarget := r.only == "" || r.only == mode
			hasSender := sender != RemoteNode || mode == WireGuard // only the mesh connects nodes behind NAT
			c := r.cells[sender]
			if slices.Contains(c.exceptIn, mode) {
				c.access = c.exception
			}
			if hasTarget && hasSender && c.access != NotApplicable {
				cells[Pair{sender, r.target}] = c.access
			}
		}
	}
	return cells
}
