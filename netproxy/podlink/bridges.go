package podlink

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/troupe-sh/troupe/api/clusternet"
)

const modprobeTimeout = 10 * time.Second

// FilterBridges passes the traffic on Linux bridges through netfilter. Otherwise the reply
// of a pod on the client's bridge bypasses conntrack, and connections through Services hang.
func FilterBridges(families []clusternet.Family) error {
	const dir = "/proc/sys/net/bridge/"
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		ctx, cancel := context.WithTimeout(context.Background(), modprobeTimeout)
		defer cancel()
		if out, err := exec.CommandContext(ctx, "modprobe", "br_netfilter").CombinedOutput(); err != nil {
			return fmt.Errorf("modprobe br_netfilter: %w: %s", err, strings.TrimSpace(string(out)))
		}
	}
	for _, f := range families {
		file := dir + clusternet.Select(f, "bridge-nf-call-iptables", "bridge-nf-call-ip6tables")
		if value, err := os.ReadFile(file); err == nil && strings.TrimSpace(string(value)) == "1" {
			continue // the file can be read-only
		}
		if err := os.WriteFile(file, []byte("1"), 0); err != nil {
			return err
		}
	}
	return nil
}

// AnyBridged reports whether a veth interface is attached to a bridge. It is false if the links cannot be listed.
func AnyBridged() bool {
	links, _ := netlink.LinkList()
	return slices.ContainsFunc(links, func(l netlink.Link) bool { return l.Type() == "veth" && l.Attrs().MasterIndex != 0 })
}
