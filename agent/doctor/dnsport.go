package doctor

import (
	"net/netip"

	"github.com/troupe-sh/troupe/dns/server"
)

// dnsListener is where the agent listens for the queries that clients send to at.
func dnsListener(at netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(at.Addr(), server.Port) }
