// Package hold defines how a node holds the first packet of a connection to a sleeping Service, whose
// workload is scaled to zero until a client connects.
//
// The packet waits in a kernel queue before any address translation. A released packet passes the
// Service rules and the NetworkPolicies like a new one, so no proxy is on the connection's path.
package hold

import (
	"context"
	"net/netip"
	"time"
)

// The limits of held connections. A connection beyond them is refused.
const (
	// Timeout is just below the 127 s after which a Linux client gives up.
	Timeout         = 2 * time.Minute
	MaxPerPort      = 1024
	MaxPerNamespace = 2048
	MaxPerNode      = 8192
)

// Packet is a TCP SYN that waits for a [Verdict].
type Packet struct {
	ID       uint32
	From, To netip.AddrPort
}

// Verdict ends the wait of a packet.
type Verdict uint8

// The verdicts.
const (
	Release Verdict = iota // pass the Service rules again
	Refuse                 // like Release, but reset the connection if the Service port is still asleep
	Discard                // drop the packet, because an identical one is waiting
)

// Kernel gives access to the kernel's packet queue and conntrack table.
type Kernel interface {
	// Listen calls arrived, from any goroutine, for each packet that the rules of a sleeping Service queue.
	Listen(arrived func(Packet)) (Queue, error)
	// Idle returns, for each destination of recent TCP connections to Services, the time since
	// the last of them closed. The time is zero while one is open.
	Idle(context.Context) (map[netip.AddrPort]time.Duration, error)
}

// Queue holds the packets of one [Kernel.Listen].
type Queue interface {
	// Decide applies a verdict to packets.
	Decide(v Verdict, ids []uint32) error
	// Close drops the waiting packets. Their clients repeat them.
	Close()
}
