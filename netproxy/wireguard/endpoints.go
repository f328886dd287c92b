package wireguard

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.zx2c4.com/wireguard/wgctrl"

	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// Endpoints returns the interface's UDP port and the sorted endpoints of its peers, or nothing if the host has
// no interface. Unlike [Open], it changes nothing.
func Endpoints(runDir string) (port uint16, peers []netip.AddrPort, _ error) {
	link, err := netlink.LinkByName(pathset.MeshName)
	if isGone(err) {
		return 0, nil, nil
	}
	if err != nil {
		return 0, nil, err
	}
	client, err := wgctrl.New()
	if err != nil {
		return 0, nil, err
	}
	defer client.Close()
	actual, err := client.Device(deviceOf(link, runDir).name)
	if err != nil {
		return 0, nil, fmt.Errorf("read the WireGuard interface %s: %w", pathset.MeshName, err)
	}
	for _, p := range actual.Peers {
		if at := p.Endpoint.AddrPort(); at.IsValid() {
			peers = append(peers, netip.AddrPortFrom(at.Addr().Unmap(), at.Port()))
		}
	}
	slices.SortFunc(peers, netip.AddrPort.Compare)
	return uint16(actual.ListenPort), peers, nil
}
