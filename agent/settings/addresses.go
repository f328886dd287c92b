package settings

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/runtime/host"
)

// Loopback is 127.0.0.1.
var Loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// Addresses are the addresses at which others reach this host.
type Addresses struct {
	Own    netip.Addr // on one of its interfaces
	Public netip.Addr // that a NAT translates to Own; invalid without NAT
}

// NewHost returns the reader of the host's facts. If address is valid, it is the node's IPv4 address.
func (s *Settings) NewHost(address netip.Addr) *host.Host {
	h := host.New(s.DataDir, address)
	h.DualStack, h.Advertise6 = s.Network.DualStack(), s.Address6
	if s.Network.CNI {
		h.PluginRange = s.Pods
	}
	return h
}

// FindAddresses resolves --advertise, whose default is the address of the default route.
func (s *Settings) FindAddresses(ctx context.Context) (Addresses, error) {
	h := s.NewHost(s.Address)
	if s.Address.IsValid() {
		private, err := h.Behind() // the local address, if the host lacks the advertised one
		if private.IsValid() && !private.IsLoopback() {
			return Addresses{Own: private, Public: s.Address}, err
		}
		return Addresses{Own: s.Address}, err
	}
	facts, err := h.Facts(ctx)
	if err != nil {
		return Addresses{}, fmt.Errorf("inspect the host: %w", err)
	}
	if !facts.Addr.IsValid() || facts.Addr.IsLoopback() {
		return Addresses{}, errors.New("this host has no address that other nodes can reach: specify one with --advertise")
	}
	return Addresses{Own: facts.Addr}, nil
}

// sharedAddressSpace (RFC 6598) is private in practice: VPNs use it.
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

// CheckNAT refuses an advertised address that the host lacks, unless it can be a NAT's public address. A
// private address cannot, and neither can one at which this server has listened before: it is mistyped, or
// its interface is not up yet. The node must not fall back to another network then.
func (a Addresses) CheckNAT(listenedBefore bool) error {
	if a.Public.IsPrivate() || sharedAddressSpace.Contains(a.Public) || listenedBefore {
		return fmt.Errorf("--advertise %s: no network interface of this host has that address: specify one that \"ip address\" lists and the other nodes can reach", a.Public)
	}
	return nil
}

// ExtraSANs are the names that the settings add to a server's certificate.
func (s *Settings) ExtraSANs() []string {
	sans := config.List(s.TLSSANs)
	if s.Address.IsValid() {
		sans = append(sans, s.Address.String())
	}
	if s.Address6.IsValid() {
		sans = append(sans, s.Address6.String())
	}
	return sans
}

// WithPort is the agent's TLS port at a.
func (s *Settings) WithPort(a netip.Addr) netip.AddrPort {
	return netip.AddrPortFrom(a, uint16(s.Port))
}
