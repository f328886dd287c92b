package identity

import "cmp"

// Start describes the host on which an agent starts. Together with the stored [State], it decides
// whether the agent needs a [Move].
//
// A start at the same address on the same hardware needs no other node. It cannot be told from a
// reboot, which must succeed while servers are down.
type Start struct {
	Machine string // the node's ID
	Address string // of the agent's TLS port on the host, outside any mesh
	// Hardware distinguishes hosts that have the same address, as at two sites behind NAT. It is
	// empty if unknown.
	Hardware string
	// Meshed is set if the agent listens in a WireGuard mesh, where all copies share one key.
	Meshed bool
	// SavedAddress, if set, is the previous Address according to the mesh's file. Earlier releases
	// record it nowhere else while they listen in the mesh.
	SavedAddress string
	// Restart is set if an earlier agent has run the node on this host since it booted, which is never
	// true of a disk image.
	Restart bool
}

// Moved reports whether an address or a hardware ID has changed. An unknown one has not.
func Moved(last, current string) bool { return last != "" && current != "" && last != current }

// LastAddress returns the address at which the data directory last ran; "" if it is unknown.
func (s State) LastAddress(start Start) string {
	if start.Meshed {
		return cmp.Or(start.SavedAddress, s.Own.Address)
	}
	return s.Own.Address
}

// HostChanged reports whether the data directory last ran at another address or on other hardware.
func (s State) HostChanged(start Start) bool {
	return Moved(s.LastAddress(start), start.Address) || Moved(s.Hardware, start.Hardware)
}

// MustMove reports whether the agent needs a [Move] before it starts.
func (s State) MustMove(start Start) bool {
	return s.HostChanged(start) || s.Superseded(start.Machine)
}

// NewMove returns the move for a start. random must differ between copies; see [Move.Skip].
func (s State) NewMove(start Start, servers ServerList, random uint64) *Move {
	m := &Move{
		Machine: start.Machine, Address: start.Address, Previous: s.Holder(start.Machine), Servers: servers,
		Forced: s.Recovered, Incumbent: start.Restart && !s.Superseded(start.Machine), Skip: random % maxSkip,
	}
	if start.Meshed {
		m.Settle = meshSettle
	}
	return m
}

// Resume records a start that needed no move. A claim that the servers have recorded stays as it is.
func (s *State) Resume(start Start) {
	s.Recovered, s.Hardware = false, cmp.Or(start.Hardware, s.Hardware)
	if s.Own.Generation == 0 {
		s.Own.Address = start.Address
	}
}

// Grant records a start whose move was granted.
func (s *State) Grant(start Start, o Outcome) {
	s.Own, s.CatchUp, s.AwaitLease = o.Claim, o.CatchUp, o.AwaitLease
	s.Recovered, s.Hardware = false, start.Hardware
}
