package identity

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// quietTime is how long the previous address must stay unreachable. It outlasts the moment in
	// which a restarting agent has no listener.
	quietTime = 2 * time.Second
	// meshSettle is how long a diverted node needs to notice its dead links and to renew their sessions.
	meshSettle = 10 * time.Second
	// roundsOutsideMesh is the number of rounds with too few responses after which a move uses the mesh.
	roundsOutsideMesh = 2
	// maxSkip bounds [Move.Skip].
	maxSkip = 1 << 30
)

// Move is an agent's attempt to claim its node's identity for a changed host. The data directory may be a
// clone, whose original still runs. The caller sends [Move.Request] to all servers, probes
// [Move.Previous], and passes the results to [Move.Step], until the move is granted or refused. A claim is
// proposed only after the probes have found no other copy, so a refused clone leaves nothing behind. Move
// does no I/O.
type Move struct {
	Machine  string
	Address  string     // of this copy
	Previous Claim      // the latest known claim; the original may be at its address
	Servers  ServerList // the latest known list
	Forced   bool       // an administrator has confirmed that no other copy is running
	// Settle extends the quiet time on a network where this copy can divert the original's
	// traffic. It is how long a running original needs to become reachable again.
	Settle time.Duration
	// Incumbent is set if this host has run the node since it booted, and knows of no later claim by another
	// copy. It needs no quiet time, in which its lease or an upgrade's trial could expire.
	Incumbent bool
	// Skip is a random number of generations to leave out. Without it, two copies at the same address
	// could propose the same claim, and both would be granted.
	Skip uint64

	quietSince time.Time // since when no other copy has been seen
	proposal   Claim     // zero until the quiet time has passed
	proposed   Claim     // the last proposal, even if withdrawn: a server may have recorded it

	roundsLackingServers int
}

// Outcome is the result of one round. With neither Granted nor Original, the move continues.
type Outcome struct {
	Granted bool
	Claim   Claim // if Granted
	// CatchUp is set if the other servers have a quorum. The previous holder may have helped
	// them to commit entries that this copy lacks, so it must not vote before it has those.
	CatchUp bool
	// AwaitLease is set if another server may have granted a lease to the previous holder.
	AwaitLease bool

	Original string // the address of a running copy: the move is refused
	Blocked  string // why the move makes no progress
	// LacksServers is set if the move is blocked only because too few servers respond.
	LacksServers bool
}

// Request returns the request of the next round.
func (m *Move) Request() Request {
	return Request{Address: m.Address, Claim: m.proposal, Probe: m.proposal == Claim{}}
}

// UsesMesh reports whether the next round also goes through the WireGuard mesh, if there is one. The
// mesh is the only path to a server behind NAT, but a clone that connects diverts the original's traffic.
func (m *Move) UsesMesh() bool { return m.Incumbent || m.roundsLackingServers >= roundsOutsideMesh }

// LeaveMesh reports whether a copy that is in the mesh must disconnect, because the servers that have responded
// outside it suffice. The quiet time then starts again, since a diverted original could not be seen.
func (m *Move) LeaveMesh(outside []Response) bool {
	agreed, missing := m.countResponders(outside)
	if m.Incumbent || m.blockedReason(Sighting{}, agreed, missing) != "" {
		return false
	}
	m.roundsLackingServers, m.quietSince, m.proposal = 0, time.Time{}, Claim{}
	return true
}

// Step evaluates a round. sighting is the result of this copy's probe of the previous address.
func (m *Move) Step(now time.Time, sighting Sighting, responses []Response) Outcome {
	for _, r := range responses {
		if r.Holder.Supersedes(m.Previous) && r.Holder != m.proposed {
			m.Incumbent = false
		}
		m.Previous, m.Servers = Latest(m.Previous, r.Holder), m.Servers.Latest(r.Servers)
		// The servers probe too, and the strongest evidence wins: Running, then Unresponsive, then Absent.
		if r.Original.Presence > sighting.Presence {
			sighting = r.Original
		}
	}
	if sighting.Presence == Running {
		return Outcome{Original: sighting.Address}
	}
	agreed, missing := m.countResponders(responses)
	if blocked := m.blockedReason(sighting, agreed, missing); blocked != "" && !m.Forced {
		m.quietSince, m.proposal = time.Time{}, Claim{}
		lacksServers := sighting.Presence == Absent
		if lacksServers {
			m.roundsLackingServers++
		}
		return Outcome{Blocked: blocked, LacksServers: lacksServers}
	}
	if m.quietSince.IsZero() {
		m.quietSince = now
	}
	switch {
	case m.proposal != Claim{} && m.Previous.Supersedes(m.proposal): // another copy was faster
		m.quietSince, m.proposal = time.Time{}, Claim{}
	case m.proposal != Claim{}: // this round's request carried the proposal
		return Outcome{
			Granted: true, Claim: m.proposal, AwaitLease: agreed+len(missing) > 0,
			CatchUp: m.isServer() && !m.Forced && m.Servers.Quorum(m.Machine, responses) != nil,
		}
	case now.Sub(m.quietSince) < m.requiredQuietTime(agreed): // keep probing
	case m.Previous.Generation == 0 && slices.ContainsFunc(responses, func(r Response) bool { return r.Legacy }):
		return Outcome{Granted: true, Claim: Claim{Address: m.Address}} // an older leader would reject the claim's annotation
	default:
		m.proposal = Claim{m.Previous.Generation + 1 + m.Skip, m.Address}
		m.proposed = m.proposal
	}
	return Outcome{}
}

func (m *Move) requiredQuietTime(responders int) time.Duration {
	switch {
	case m.Incumbent:
		return 0
	case m.Forced || responders == 0:
		return quietTime
	}
	return quietTime + m.Settle
}

func (m *Move) isServer() bool { return m.Servers.Nodes[m.Machine] != "" }

// countResponders returns how many other servers have responded, and the names of the rest. A server
// that is moving too counts only for servers, which could otherwise wait for each other.
func (m *Move) countResponders(responses []Response) (agreed int, missing []string) {
	for machine, node := range m.Servers.Nodes {
		switch {
		case machine == m.Machine:
		case slices.ContainsFunc(responses, func(r Response) bool { return r.Machine == machine && (!r.Moving || m.isServer()) }):
			agreed++
		default:
			missing = append(missing, node)
		}
	}
	slices.Sort(missing)
	return agreed, missing
}

func (m *Move) blockedReason(original Sighting, agreed int, missing []string) string {
	switch {
	case original.Presence == Unresponsive:
		return original.Address + " accepts connections but does not respond, so the original may be running there"
	case len(m.Servers.Nodes) == 0:
		return "no server responds"
	case len(missing) > 0 && agreed <= len(missing):
		return fmt.Sprintf("a majority of the other servers must confirm the move, and these do not respond: %s", strings.Join(missing, ", "))
	}
	return ""
}
