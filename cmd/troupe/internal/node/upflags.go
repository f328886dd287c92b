//go:build linux

package node

import (
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// The warnings of "troupe up" about flags that do not do what the user expects.

func (u *upCommand) warnAll(warnings []string) {
	for _, w := range warnings {
		fmt.Fprintln(u.ErrOut, "Warning:", w)
	}
}

// foregroundWarnings names the flags that apply only with --detach.
func (u *upCommand) foregroundWarnings(cmd *cobra.Command) (warnings []string) {
	if !u.detach && u.waitIsSet {
		warnings = append(warnings, "--wait has no effect without --detach")
	}
	if !u.detach && u.restart && cmd.Flags().Changed("restart") {
		warnings = append(warnings, "--restart has no effect without --detach")
	}
	return warnings
}

// warnOfAdvertise warns if no interface has an address of --advertise.
func (u *upCommand) warnOfAdvertise() {
	if local, err := net.InterfaceAddrs(); err == nil { // otherwise the agent reports the error
		u.warnAll(advertiseWarnings(u.flags.config.Advertise, local))
	}
}

func advertiseWarnings(advertise string, local []net.Addr) (warnings []string) {
	ipv4, ipv6, _ := config.AdvertiseAddresses(advertise) // both are invalid if it is not set
	for _, addr := range []netip.Addr{ipv4, ipv6} {
		found := slices.ContainsFunc(local, func(a net.Addr) bool {
			network, ok := a.(*net.IPNet)
			return ok && network.IP.Equal(addr.AsSlice())
		})
		if addr.IsValid() && !found {
			warnings = append(warnings, fmt.Sprintf(`--advertise %s: no network interface of this host has that address; unless it is this host's public address behind a NAT, choose one that "ip address" lists`, addr))
		}
	}
	return warnings
}

// warnOfClusterSettings warns of flags that have no effect on a member of a multi-node cluster.
func (u *upCommand) warnOfClusterSettings(given flagValues) {
	saved, hasSaved, _ := u.dirs.Read()
	if !hasSaved || !u.dirs.IsMember() {
		return
	}
	u.warnAll(overriddenFlags(given, saved))
	if isWorker(u.dirs) {
		u.warnAll(serverFlagWarnings(given))
	}
}

// isWorker reports whether a member has a feed, the cache that a worker node keeps in place of the journal.
func isWorker(d agentdirs.Dirs) bool { return exists(filepath.Join(d.Data, "feed")) }

// serverFlags configure parts that only a server runs.
var serverFlags = []string{
	"address-pool", "history-age", "history-size", "node-cidr-mask-size", "snapshot-interval", "snapshot-keep", "snapshot-repository", "tls-san",
}

func serverFlagWarnings(given flagValues) (warnings []string) {
	for _, flag := range serverFlags {
		if given[flag] != "" {
			warnings = append(warnings, "--"+flag+" has no effect on a worker node: set it on a server")
		}
	}
	return warnings
}

// overriddenFlags compares the given flags with the settings that a member has taken from its cluster.
func overriddenFlags(given flagValues, cluster agentdirs.Settings) (warnings []string) {
	for _, setting := range []struct{ flag, value string }{
		{"pod-cidr", cluster.PodCIDR}, {"service-cidr", cluster.ServiceCIDR}, {"cluster-domain", cluster.ClusterDomain},
	} {
		wanted := given[setting.flag]
		if ipv4, _, err := config.ParseRanges(wanted); err == nil && ipv4.IsValid() { // see warnOfIgnoredRanges for IPv6
			wanted = ipv4.String()
		}
		if wanted != "" && setting.value != "" && wanted != setting.value {
			warnings = append(warnings, fmt.Sprintf("--%s has no effect, because the cluster uses %s", setting.flag, setting.value))
		}
	}
	return warnings
}
