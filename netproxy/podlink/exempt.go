package podlink

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
)

// placeholder is the address of an exempt link. On a link without any address, even a loose rp_filter is strict.
var placeholder = netlink.Addr{IPNet: &net.IPNet{IP: net.IPv4(127, 0, 0, 116), Mask: net.CIDRMask(32, 32)}, Scope: unix.RT_SCOPE_HOST}

// The values of rp_filter. The higher of the settings for a link and for all links applies.
const off, strict, loose = "0", "1", "2"

func rpFilter(link string) string { return "/proc/sys/net/ipv4/conf/" + link + "/rp_filter" }

// Exemptions implements [netproxy.SourceExemptions] in the network namespace of the calling thread.
type Exemptions struct {
	// Link returns the name of the host's end of a sandbox's interface.
	Link func(sandbox string) string
}

// Exempt implements [netproxy.SourceExemptions].
func (e Exemptions) Exempt(_ context.Context, sandboxes []string) error {
	wanted := map[string]bool{} // by link
	for _, id := range sandboxes {
		wanted[e.Link(id)] = true
	}
	links, err := listLinks()
	if err != nil {
		return fmt.Errorf("list the pods' interfaces: %w", err)
	}
	var errs []error
	for _, link := range links {
		name := link.Attrs().Name
		var err error
		if wanted[name] {
			err = exempt(link)
		} else if strings.HasPrefix(name, container.LinkPrefix) && link.Attrs().Group == container.ExemptLinkGroup {
			err = revoke(link)
		}
		removed := errors.Is(err, unix.ENODEV) || errors.Is(err, fs.ErrNotExist)
		if err != nil && !removed {
			errs = append(errs, fmt.Errorf("change the source check of the interface %s: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

// listLinks repeats a list that a starting or stopping pod has interrupted.
func listLinks() (links []netlink.Link, err error) {
	const tries = 5
	for range tries {
		if links, err = netlink.LinkList(); !errors.Is(err, netlink.ErrDumpInterrupted) {
			break
		}
	}
	return links, err
}

// exempt sets the group first, and revoke clears it last, so that it marks every link that may need revoke.
func exempt(link netlink.Link) error {
	if err := netlink.LinkSetGroup(link, container.ExemptLinkGroup); err != nil {
		return err
	}
	all, err := os.ReadFile(rpFilter("all"))
	if err != nil {
		return err
	}
	value, address := loose, placeholder
	if strings.TrimSpace(string(all)) == off {
		value = off
	}
	return errors.Join(os.WriteFile(rpFilter(link.Attrs().Name), []byte(value), 0o644), netlink.AddrReplace(link, &address))
}

func revoke(link netlink.Link) error {
	if err := os.WriteFile(rpFilter(link.Attrs().Name), []byte(strict), 0o644); err != nil {
		return err
	}
	if err := removePlaceholder(link); err != nil {
		return err
	}
	return netlink.LinkSetGroup(link, 0)
}

// removePlaceholder restores the routes and neighbours that the kernel deletes together with a link's last address.
func removePlaceholder(link netlink.Link) error {
	routes, routesErr := netlink.RouteList(link, netlink.FAMILY_V4)
	neighbours, neighboursErr := netlink.NeighList(link.Attrs().Index, netlink.FAMILY_V4)
	err := errors.Join(routesErr, neighboursErr)
	if err != nil {
		return err
	}
	address := placeholder
	if err := netlink.AddrDel(link, &address); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
		return err
	}
	for _, n := range neighbours {
		if n.State == netlink.NUD_PERMANENT {
			err = errors.Join(err, netlink.NeighSet(&n))
		}
	}
	slices.SortStableFunc(routes, func(a, b netlink.Route) int { return len(a.Gw) - len(b.Gw) }) // a gateway needs its own route first
	for _, route := range routes {
		route.Flags &^= unix.RTNH_F_LINKDOWN // the kernel reports this flag, but rejects it in a request
		err = errors.Join(err, netlink.RouteReplace(&route))
	}
	return err
}
