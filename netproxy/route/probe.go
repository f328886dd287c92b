package route

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/pathset"
)

const (
	probeAttempts = 3
	probeInterval = 200 * time.Millisecond
	probeTimeout  = 1200 * time.Millisecond

	echoHeaders = ipv4.HeaderLen + 8
)

// Probe is the result of testing the pod network's path to another node.
type Probe struct {
	Link     string // of the kernel's route; empty if there is none
	Reached  bool
	LostSize int // if not 0, packets of this many bytes are lost although small ones arrive
}

// Probe tests the path to another node's address in the pod network. It follows the kernel's
// routes, whichever kind of link they use. An error means that the result is unknown.
func (r *Routes) Probe(ctx context.Context, to netip.Addr) (p Probe, err error) {
	routes, err := r.handle.RouteGet(to.AsSlice())
	if isBlocked(err) {
		return p, nil
	}
	if err != nil || len(routes) == 0 {
		return p, err
	}
	link, err := r.handle.LinkByIndex(routes[0].LinkIndex)
	if err != nil {
		return p, fmt.Errorf("read the link of the route to %v: %w", to, err)
	}
	p.Link = link.Attrs().Name
	p.Reached, err = r.responds(ctx, probeTarget(to))
	if p.Reached && to.Is4() { // both families share the links, so IPv4 suffices to test the MTU
		p.LostSize = r.lostSize(ctx, to)
	}
	return p, err
}

// ProbeFrom reports whether another node responds to the network namespace that is pinned at path.
func ProbeFrom(ctx context.Context, path string, to netip.Addr) (bool, error) {
	ns, err := netns.GetFromPath(path)
	if err != nil {
		return false, fmt.Errorf("open the network namespace %s: %w", path, err)
	}
	defer ns.Close()
	return (&Routes{ns: int(ns)}).responds(ctx, probeTarget(to))
}

// isBlocked reports whether a route or a firewall caused err. A blackhole route gives EINVAL.
func isBlocked(err error) bool {
	var errno unix.Errno
	return errors.As(err, &errno) && slices.Contains([]unix.Errno{unix.EHOSTUNREACH, unix.ENETUNREACH, unix.EACCES, unix.EPERM, unix.EINVAL}, errno)
}

// probeTarget returns the closed port that [Routes.Ask] uses, for which every agent adds a rule to its host's firewall.
func probeTarget(node netip.Addr) netip.AddrPort { return netip.AddrPortFrom(node, pathset.Port) }

// Responds reports whether a TCP connection from the host is accepted or refused. An error means that this is unknown.
func Responds(ctx context.Context, to netip.AddrPort) (bool, error) {
	return new(Routes).responds(ctx, to)
}

func (r *Routes) responds(ctx context.Context, to netip.AddrPort) (bool, error) {
	return r.respondsWithin(ctx, to, probeTimeout)
}

// respondsWithin overlaps its attempts, because TCP repeats a lost SYN only after a second.
func (r *Routes) respondsWithin(ctx context.Context, to netip.AddrPort, timeout time.Duration) (bool, error) {
	dialing, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var reached [probeAttempts]bool
	var errs [probeAttempts]error
	var attempts sync.WaitGroup
	for i := 0; i < probeAttempts && dialing.Err() == nil; i++ {
		attempts.Go(func() {
			errs[i] = r.inNamespace(func() (err error) {
				reached[i], err = connect(dialing, to)
				return err
			})
			if reached[i] {
				cancel()
			}
		})
		select {
		case <-dialing.Done():
		case <-time.After(probeInterval):
		}
	}
	attempts.Wait()
	if slices.Contains(reached[:], true) {
		return true, nil
	}
	return false, errors.Join(append(errs[:], ctx.Err())...)
}

func connect(ctx context.Context, to netip.AddrPort) (reached bool, err error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", to.String())
	var failure net.Error
	switch {
	case err == nil:
		return true, c.Close()
	case errors.Is(err, unix.ECONNREFUSED):
		return true, nil
	case isBlocked(err), errors.As(err, &failure) && failure.Timeout():
		return false, nil
	}
	return false, err
}

// lostSize returns the path's MTU if echo requests of that size repeatedly get no reply while small
// ones do. Otherwise it returns 0, also for a host that drops ICMP.
func (r *Routes) lostSize(ctx context.Context, to netip.Addr) (size int) {
	var c *net.IPConn
	err := r.inNamespace(func() (err error) {
		c, err = net.DialIP("ip4:icmp", nil, &net.IPAddr{IP: to.AsSlice()})
		return err
	})
	if err != nil {
		return 0
	}
	defer c.Close()
	raw, err := c.SyscallConn()
	if err != nil {
		return 0
	}
	controlErr := raw.Control(func(fd uintptr) { size, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MTU) })
	if controlErr != nil || err != nil {
		return 0
	}
	id := rand.N(1 << 16)
	for range probeAttempts {
		if ctx.Err() != nil || !onlySmallEchoReturns(c, id, size) {
			return 0
		}
	}
	return size
}

// onlySmallEchoReturns sends one ping of size bytes and an empty one, and reports whether only the empty one
// gets a reply.
func onlySmallEchoReturns(c *net.IPConn, id, size int) (small bool) {
	buffer := make([]byte, size)
	for _, data := range [][]byte{buffer[echoHeaders:], nil} { // in this order, a rate limit drops the small one
		request, err := (&icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: id, Data: data}}).Marshal(nil)
		if err == nil {
			_, err = c.Write(request)
		}
		if err != nil {
			return false
		}
	}
	if c.SetReadDeadline(time.Now().Add(probeInterval)) != nil {
		return false
	}
	for {
		n, _, err := c.ReadFrom(buffer)
		if err != nil { // EMSGSIZE shows that path MTU discovery works
			return small && !errors.Is(err, unix.EMSGSIZE)
		}
		reply, err := icmp.ParseMessage(unix.IPPROTO_ICMP, buffer[:n])
		if err != nil || reply.Type != ipv4.ICMPTypeEchoReply {
			continue
		}
		if echo, ok := reply.Body.(*icmp.Echo); ok && echo.ID == id {
			small = len(echo.Data) == 0
			if !small {
				return false
			}
		}
	}
}
