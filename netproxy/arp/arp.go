// Package arp holds and announces floating addresses on a Linux host, and probes other hosts. It uses
// ARP for IPv4, and Neighbor Discovery (package ndp) for IPv6.
//
// A floating address is a virtual IP that moves between nodes. A claim is a node's broadcast that it holds one.
//
// The kernel has the floating addresses, so it answers requests for them, also while the agent is
// down. This package sends only announcements and probes. It opens a socket for a family on an
// interface when it first sends there, and keeps it.
package arp

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/mdlayher/packet"
	"golang.org/x/net/bpf"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
)

// maxClaims bounds the received claims that wait for [Host.Claims]. Holders repeat theirs.
const maxClaims = 4 * floating.MaxPoolSize

// maxFrame is the size of the receive buffer, which fits any message of interest.
const maxFrame = 256

// Host is this host's side of ARP and NDP. Its methods may be called concurrently.
type Host struct {
	nodeAddrs []netip.Addr        // the node's own address in each family
	families  []clusternet.Family // in which it holds addresses

	mu      sync.Mutex
	sockets map[socketKey]*packet.Conn
	claims  []floating.Claim                // received since the last call of Claims
	wake    func()                          // the callback of Watch; may be nil
	probes  map[*probe]bool                 // in progress
	macs    map[netip.Addr]net.HardwareAddr // of the targets that answered the last probe
}

type socketKey struct{ link, etherType int }

// New returns a Host that holds IPv4 addresses. An address outside all of the host's subnets is
// announced on the interface that has the address own.
func New(own netip.Addr) *Host {
	return &Host{nodeAddrs: []netip.Addr{own}, families: []clusternet.Family{clusternet.IPv4}, sockets: map[socketKey]*packet.Conn{}, probes: map[*probe]bool{}}
}

// NewDualStack is like [New] for both families.
func NewDualStack(own, own6 netip.Addr) *Host {
	h := New(own)
	h.nodeAddrs = append(h.nodeAddrs, own6)
	h.families = append(h.families, clusternet.IPv6)
	return h
}

// attachmentFor returns the interface for a floating address: the one in its subnet, or else the one
// with the node's own address of that family.
func (h *Host) attachmentFor(all attachments, a netip.Addr) (attachment, error) {
	for _, candidate := range append([]netip.Addr{a}, h.nodeAddrs...) {
		if at, ok := all.containing(candidate); ok && candidate.Is4() == a.Is4() {
			return at, nil
		}
	}
	return attachment{}, errors.New("this host has no Ethernet interface in its subnet")
}

// Announce broadcasts claims, each in the subnet of its address.
func (h *Host) Announce(_ context.Context, claims []floating.Claim) error {
	all, err := listAttachments(h.families...)
	if err != nil {
		return err
	}
	var first error
	for _, c := range claims {
		if err := h.announce(all, c); err != nil && first == nil {
			first = fmt.Errorf("announce %s: %w", c.Address, err)
		}
	}
	return first
}

// announce broadcasts one claim. Even after sending it, announce fails if the kernel would not answer requests for
// the address, because the interface has no carrier or the sysctl arp_ignore is set.
func (h *Host) announce(all attachments, c floating.Claim) error {
	at, err := h.attachmentFor(all, c.Address)
	if err != nil {
		return err
	}
	frame, to, err := protocolOf(c.Address).claim(at.HardwareAddr, at.prefix.Addr(), c)
	if err == nil {
		err = h.send(at, to, frame)
	}
	if err != nil {
		return err
	}
	return at.check()
}

// Watch calls wake when [Host.Claims] has something new to return, until stop is called.
func (h *Host) Watch(wake func()) (stop func()) {
	set := func(f func()) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.wake, h.claims = f, nil
	}
	set(wake)
	return func() { set(nil) }
}

// Claims returns the claims that other hosts have sent since the last call.
func (h *Host) Claims() []floating.Claim {
	h.mu.Lock()
	defer h.mu.Unlock()
	claims := h.claims
	h.claims = nil
	return claims
}

func (h *Host) send(at attachment, to net.HardwareAddr, frame []byte) error {
	socket, err := h.socket(at)
	if err != nil {
		return err
	}
	if err := socket.SetWriteDeadline(time.Now().Add(probeInterval)); err != nil {
		return err
	}
	_, err = socket.WriteTo(frame, &packet.Addr{HardwareAddr: to})
	return err
}

// socket returns the socket for an interface and IP family. The first call opens it and starts its reader.
func (h *Host) socket(at attachment) (*packet.Conn, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := protocolOf(at.prefix.Addr())
	key := socketKey{at.Index, p.etherType}
	if socket := h.sockets[key]; socket != nil {
		return socket, nil
	}
	filter, err := bpf.Assemble(p.filter)
	if err != nil {
		return nil, err
	}
	socket, err := packet.Listen(&at.Interface, packet.Datagram, p.etherType, &packet.Config{Filter: filter})
	if err != nil {
		return nil, fmt.Errorf("open an %s socket on %s: %w", p.name, at.Name, err)
	}
	h.sockets[key] = socket
	go h.read(key, p, socket)
	return socket, nil
}

// read receives until the socket fails, as when its interface goes down. The next send opens another.
func (h *Host) read(key socketKey, p protocol, socket *packet.Conn) {
	buffer := make([]byte, maxFrame)
	for {
		n, from, err := socket.ReadFrom(buffer)
		if err != nil {
			break
		}
		if from, ok := from.(*packet.Addr); ok {
			h.receive(p, from.HardwareAddr, buffer[:n])
		}
	}
	h.mu.Lock()
	delete(h.sockets, key)
	h.mu.Unlock()
	socket.Close()
}

// receive passes a frame's sender to the running probes, and queues the frame's claim, if any.
func (h *Host) receive(p protocol, from net.HardwareAddr, frame []byte) {
	sender, c := p.decode(frame)
	var wake func()
	h.mu.Lock()
	for probe := range h.probes {
		probe.recordReply(sender, from)
	}
	if c.Address.IsValid() && h.wake != nil && len(h.claims) < maxClaims {
		h.claims = append(h.claims, c)
		if len(h.claims) == 1 { // the watcher fetches later claims together with the first
			wake = h.wake
		}
	}
	h.mu.Unlock()
	if wake != nil {
		wake()
	}
}
