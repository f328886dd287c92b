package meshplan

import (
	"net/netip"
	"time"
)

// Kind is whether a path works, and how.
type Kind uint8

// The kinds of paths.
const (
	Connecting Kind = iota
	Direct
	Relayed
	Down
)

// Path is how this node reaches a peer.
type Path struct {
	Peer       string
	Server     bool // the peer is a server node
	Kind       Kind
	Relay      string           // if Relayed
	Endpoint   netip.AddrPort   // of the peer, or of the relay
	Handshake  time.Time        // with the peer, or with the relay
	RoundTrip  time.Duration    // to the peer; 0 if it is unknown
	Candidates []netip.AddrPort // the endpoints that are tried, unless the path is Direct
	LosesLarge bool             // the direct link carries small packets, but none that fills the MTU
}

// Works reports whether the path carries traffic.
func (p Path) Works() bool { return p.Kind == Direct || p.Kind == Relayed }

// Paths returns the paths to all peers, sorted by name.
func (p *Plan) Paths(now time.Time) (paths []Path) {
	for _, l := range p.sortedLinks() {
		if !l.removedAt.IsZero() {
			continue
		}
		path := Path{Peer: l.Node, Server: l.Server}
		switch {
		case l.up:
			path.Kind = Direct
			path.Endpoint = l.device.Endpoint
			path.Handshake = l.device.Handshake
			path.RoundTrip = l.roundTrip
		case l.via != nil:
			path.Kind = Relayed
			path.Relay = l.via.Node
			path.Endpoint = l.via.device.Endpoint
			path.Handshake = l.via.device.Handshake
			path.RoundTrip = l.relayedRoundTrip
		case now.Sub(l.createdAt) >= 2*downAfter: // a younger link is still Connecting
			path.Kind = Down
		}
		path.LosesLarge = l.up && l.largeMissed >= largeMisses
		if !l.up {
			path.Candidates = p.candidates(l)
		}
		paths = append(paths, path)
	}
	return paths
}
