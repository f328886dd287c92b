package host

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
)

const (
	// maxListeners bounds, for each protocol, the Node annotation that publishes the endpoints; the lowest ports are
	// kept.
	maxListeners = 1000
	// resolveEvery is how long the addresses of a peer's host name are reused.
	resolveEvery = time.Minute
	resolveWait  = time.Second
)

// Reservations finds the addresses and ports that this host's own programs use, such as sshd's. A Service must not
// take them over with an external IP or a node port.
type Reservations struct {
	Ranges  api.Ranges // the cluster's pod and Service CIDRs
	APIPort uint16     // reserved on all addresses, also while nothing listens there
	// KubeletPort returns the port of the kubelet API, or 0 while it is not served. It may be nil.
	KubeletPort func() int32
	// Public is the host's address behind NAT and Private the one that it is translated to.
	// Without NAT, Private is invalid.
	Public, Private netip.Addr
	// ConsulHost and ConsulPort are where the agent reaches Consul by TCP, if it does.
	ConsulHost string
	ConsulPort uint16
	// Mesh returns the UDP endpoints of the WireGuard mesh, with :: for all addresses. It may be nil.
	Mesh func() []netip.AddrPort

	consulIsLocal atomic.Bool

	mu               sync.Mutex
	previousUDP      map[netip.AddrPort]bool // of the previous scan; nil before the first
	consul           []netip.Addr
	consulResolvedAt time.Time
}

// Scan returns the endpoints as they are now, sorted.
func (r *Reservations) Scan(ctx context.Context) (api.Reserved, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	family := netlink.FAMILY_V4
	if r.dualStack() {
		family = netlink.FAMILY_ALL
	}
	addrs, err := netlink.AddrList(nil, family)
	if err != nil {
		return api.Reserved{}, fmt.Errorf("list addresses: %w", err)
	}
	var out api.Reserved
	for _, a := range addrs {
		// Temporary addresses change often, and accept no connections that anyone depends on.
		addr := prefixOf(a.IPNet).Addr()
		temporary := !addr.Is4() && a.Flags&unix.IFA_F_TEMPORARY != 0
		if r.claimable(addr) && !isFloating(a) && !temporary {
			out.Addresses = append(out.Addresses, addr)
		}
	}
	if r.Private.IsValid() {
		out.Addresses = append(out.Addresses, r.Public)
	}
	slices.SortFunc(out.Addresses, netip.Addr.Compare)
	out.Addresses = slices.Compact(out.Addresses)

	tcp, err := tcpListeners()
	if err != nil {
		return api.Reserved{}, err
	}
	udp, err := sockets("udp", udpUnconnected)
	if err != nil {
		return api.Reserved{}, err
	}
	// The endpoints that the cluster itself depends on.
	cluster := []netip.AddrPort{netip.AddrPortFrom(netip.IPv6Unspecified(), r.APIPort)}
	if r.KubeletPort != nil && r.KubeletPort() != 0 { // a Service on this port would receive its clients' tokens
		cluster = append(cluster, netip.AddrPortFrom(netip.IPv6Unspecified(), uint16(r.KubeletPort())))
	}
	for _, addr := range r.consulAddrs(ctx) {
		cluster = append(cluster, netip.AddrPortFrom(addr, r.ConsulPort))
	}
	r.consulIsLocal.Store(slices.ContainsFunc(r.consul, func(a netip.Addr) bool { return a.IsLoopback() || slices.Contains(out.Addresses, a.Unmap()) }))
	udp = r.dropTransientUDP(udp)
	out.TCP = append(r.claimableEndpoints(tcp), r.atLocalhost(tcp)...)
	out.UDP = append(r.claimableEndpoints(udp), r.atLocalhost(udp)...)
	out.Cluster = r.claimableEndpoints(cluster)
	if r.Mesh != nil {
		out.ClusterUDP = r.claimableEndpoints(r.Mesh())
	}
	return out, nil
}

// LocalConsulPort returns ConsulPort if the last scan found ConsulHost to be this host, and otherwise 0.
func (r *Reservations) LocalConsulPort() uint16 {
	if r.consulIsLocal.Load() {
		return r.ConsulPort
	}
	return 0
}

func (r *Reservations) dualStack() bool { return r.Ranges.Pods6.IsValid() }

// isFloating reports whether a is a floating address, which moves between nodes. IPv6 addresses have no labels, so
// a floating one is a deprecated /128.
func isFloating(a netlink.Addr) bool {
	deprecatedHostAddr := prefixOf(a.IPNet).Bits() == 128 && a.Flags&unix.IFA_F_DEPRECATED != 0
	return a.Label == floating.InterfaceLabel || deprecatedHostAddr
}

// claimable reports whether a Service could use addr as an external IP, which excludes the cluster's own ranges.
func (r *Reservations) claimable(addr netip.Addr) bool {
	familyEnabled := addr.Is4() || r.dualStack()
	return familyEnabled && addr.IsGlobalUnicast() && r.Ranges.Containing(addr.String()) == ""
}

// claimableEndpoints keeps the endpoints that a Service could take over, and sorts them by port.
func (r *Reservations) claimableEndpoints(all []netip.AddrPort) (out []netip.AddrPort) {
	for _, e := range all {
		switch addr := e.Addr().Unmap(); {
		case addr.IsUnspecified(): // also [::], which accepts IPv4 by default
			out = append(out, netip.AddrPortFrom(netip.IPv4Unspecified(), e.Port()))
			if addr.Is6() && r.dualStack() {
				out = append(out, netip.AddrPortFrom(addr, e.Port()))
			}
		case addr == r.Private:
			out = append(out, netip.AddrPortFrom(addr, e.Port()), netip.AddrPortFrom(r.Public, e.Port()))
		case r.claimable(addr):
			out = append(out, netip.AddrPortFrom(addr, e.Port()))
		}
	}
	slices.SortFunc(out, func(a, b netip.AddrPort) int {
		return cmp.Or(cmp.Compare(a.Port(), b.Port()), a.Compare(b))
	})
	out = slices.Compact(out)
	if r.dualStack() { // most listeners have two entries
		return out[:min(len(out), 2*maxListeners)]
	}
	return out[:min(len(out), maxListeners)]
}

// dropTransientUDP drops the UDP sockets that the previous scan did not see. Clients use unconnected
// sockets too, and each would otherwise cause two writes of the Node.
func (r *Reservations) dropTransientUDP(udp []netip.AddrPort) []netip.AddrPort {
	before := r.previousUDP
	r.previousUDP = map[netip.AddrPort]bool{}
	for _, e := range udp {
		r.previousUDP[e] = true
	}
	return slices.DeleteFunc(udp, func(e netip.AddrPort) bool { return before != nil && !before[e] })
}

// consulAddrs resolves ConsulHost. While that fails, the last known addresses stay reserved.
func (r *Reservations) consulAddrs(ctx context.Context) []netip.Addr {
	if r.ConsulHost != "" && time.Since(r.consulResolvedAt) >= resolveEvery {
		ctx, cancel := context.WithTimeout(ctx, resolveWait)
		defer cancel()
		network := "ip4"
		if r.dualStack() {
			network = "ip"
		}
		if addrs, err := net.DefaultResolver.LookupNetIP(ctx, network, r.ConsulHost); err == nil {
			r.consul = addrs
		}
		r.consulResolvedAt = time.Now()
	}
	return r.consul
}
