package doctor

import (
	"net/netip"

	"github.com/troupe-sh/troupe/dns/server"
)

// dnsListener returns the address at which the agent's DNS server listens. Pods query port 53 of the
// cluster DNS address, and the Service rules translate that port to [server.Port].
func dnsListener(clusterDNS netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(clusterDNS.Addr(), server.Port)
}
