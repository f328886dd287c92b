package nodehost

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

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/messages"
)

const modprobeTimeout = 10 * time.Second

// filterBridgedTraffic passes the traffic on Linux bridges through netfilter. Otherwise the reply
// of a pod on the client's bridge bypasses conntrack, and connections through Services hang.
func filterBridgedTraffic(families []clusternet.Family) error {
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

// unfilteredBridge reports the failure of [filterBridgedTraffic] while pods are attached to a bridge.
func unfilteredBridge(failure error) *messages.Reason {
	if failure == nil {
		return nil
	}
	links, _ := netlink.LinkList() // without links, there is nothing to report
	if !slices.ContainsFunc(links, func(l netlink.Link) bool { return l.Type() == "veth" && l.Attrs().MasterIndex != 0 }) {
		return nil
	}
	return why.Of("its Service rules", why.Stuck("ServiceRulesFailed",
		"do not apply between pods on one bridge: %v; load br_netfilter, set net.bridge.bridge-nf-call-iptables and -ip6tables to 1, and restart the agent", failure))
}
