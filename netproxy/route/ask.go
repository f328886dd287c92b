package route

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/pathset"
)

const (
	// probeTOS marks probe packets, so that the probe's temporary route affects no other traffic. It is the
	// obsolete "maximize reliability" value of RFC 1349.
	probeTOS = 0x04
	// askTimeout allows for one retransmission of the SYN, which TCP sends after a second.
	askTimeout = 1500 * time.Millisecond
)

// Ask implements [netproxy.Routes]. It connects to a closed port at the other node's address in the pod
// network. A refused connection shows that the path works. If only the node's agent responds, at the
// node's own address, the network drops packets with pod addresses.
func (r *Routes) Ask(ctx context.Context, q pathset.Question) (pathset.Answer, error) {
	link, err := r.handle.LinkByName(q.Link)
	if err != nil {
		return pathset.Silent, fmt.Errorf("probe node %s: link %s: %w", q.To.Name, q.Link, err)
	}
	to := pathset.Hop(q.To.Pods)
	route := &netlink.Route{
		Dst: ipNet(netip.PrefixFrom(to, 32)), Gw: q.To.Addr.AsSlice(), Src: q.From.AsSlice(), LinkIndex: link.Attrs().Index, Protocol: Protocol, Tos: probeTOS,
	}
	if err := r.handle.RouteReplace(route); err != nil {
		return pathset.Silent, fmt.Errorf("probe node %s: route to %v: %w", q.To.Name, to, err)
	}
	passed := r.reaches(ctx, q.From, netip.AddrPortFrom(to, pathset.Port))
	if err := r.handle.RouteDel(route); err != nil && !errors.Is(err, unix.ESRCH) {
		return pathset.Silent, fmt.Errorf("probe node %s: remove the route to %v: %w", q.To.Name, to, err)
	}
	switch {
	case passed:
		return pathset.Passed, nil
	case r.reaches(ctx, netip.Addr{}, q.To.Agent):
		return pathset.Dropped, nil
	}
	return pathset.Silent, nil
}

// reaches reports whether a TCP connection is either accepted or refused.
func (r *Routes) reaches(ctx context.Context, from netip.Addr, to netip.AddrPort) bool {
	d := net.Dialer{Timeout: askTimeout}
	if from.IsValid() {
		d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))
		d.Control = func(_, _ string, c syscall.RawConn) (err error) {
			failed := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_TOS, probeTOS) })
			return errors.Join(failed, err)
		}
	}
	err := r.inNamespace(func() error {
		c, err := d.DialContext(ctx, "tcp4", to.String())
		if err == nil {
			_ = c.Close() // no data was sent
		}
		return err
	})
	return err == nil || errors.Is(err, unix.ECONNREFUSED)
}
