package doctor

import (
	"context"
	"net/netip"

	"github.com/troupe-sh/troupe/dns/server"
)

// dnsListener is where the agent listens for the queries that clients send to at.
func dnsListener(at netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(at.Addr(), server.Port) }

// dnsFree returns [ErrTaken] if a process receives the cluster DNS queries for at. Port 53 itself
// counts only if an agent of an earlier release serves domain there.
func dnsFree(ctx context.Context, p Probe, at netip.AddrPort, domain string) error {
	err := p.Free(ctx, dnsListener(at))
	if err == nil && p.Free(ctx, at) != nil && p.Names(ctx, at, domain) == nil {
		return ErrTaken
	}
	return err
}
