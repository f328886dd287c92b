package host

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
)

// HardwareID identifies the physical or virtual machine that has the address own. It survives a reboot,
// and unlike /etc/machine-id it is not copied with a disk. It is "" if nothing identifies the machine.
func HardwareID(own netip.Addr) (string, error) {
	all, err := Addresses()
	i := slices.IndexFunc(all, func(n Network) bool { return n.Prefix.Addr() == own })
	if i < 0 {
		return "", err
	}
	link, err := netlink.LinkByName(all[i].Interface)
	if err != nil {
		return "", fmt.Errorf("get the interface of address %s: %w", own, err)
	}
	firmware := cmp.Or(readTrimmed("/sys/class/dmi/id/product_uuid"), readTrimmed("/sys/firmware/devicetree/base/serial-number"))
	return hardwareID(firmware, link.Attrs()), nil
}

// hardwareID includes the permanent MAC address, because some vendors give all boards one UUID. The
// current MAC address is the last resort: that of a bridge, for example, can change with each boot.
func hardwareID(firmware string, link *netlink.LinkAttrs) string {
	id := cmp.Or(firmware+link.PermHWAddr.String(), link.HardwareAddr.String())
	if id == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(id))
	return hex.EncodeToString(sum[:8])
}
