package wireguard

import (
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.zx2c4.com/wireguard/wgctrl"

	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// Endpoints returns the interface's UDP port and the sorted endpoints at which its peers were last reached, or nothing
// if the host has no interface. It ignores the interface's own endpoints: for a peer that is down or relayed, those
// are guesses, which a firewall may rightly block. Unlike [Open], it changes nothing.
func Endpoints(dataDir, runDir string) (port uint16, peers []netip.AddrPort, _ error) {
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
	saved, err := ReadSaved(filepath.Join(dataDir, SavedFile))
	if err != nil {
		return 0, nil, err
	}
	return uint16(actual.ListenPort), slices.SortedFunc(maps.Values(saved.Endpoints), netip.AddrPort.Compare), nil
}
