//go:build linux

package node

import (
	"fmt"
	"net/netip"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// rangeChanges filters the configuration changes for a running agent, whose settings are in running. A
// change of --pod-cidr or --service-cidr normally requires stopping the pods (Change.Fixed). If its IPv4
// range stays the same, the change is dropped when it adds nothing, and allowed when it adds an IPv6
// range.
func rangeChanges(changes []config.Change, wanted config.Values, running agentdirs.Settings) (kept []config.Change, _ error) {
	currentRanges := map[string]struct {
		ipv4 string
		ipv6 netip.Prefix
	}{"pod-cidr": {running.PodCIDR, running.PodCIDR6}, "service-cidr": {running.ServiceCIDR, running.ServiceCIDR6}}
	for _, c := range changes {
		current, isRange := currentRanges[c.Flag]
		switch ipv4, ipv6, err := config.ParseRanges(c.To); {
		case !isRange || err != nil || ipv4.String() != current.ipv4: // keep the change as it is
		case !ipv6.IsValid() || ipv6 == current.ipv6: // nothing new
			continue
		case current.ipv6.IsValid():
			return nil, fmt.Errorf("%s: the cluster has the IPv6 range %s, which cannot change: specify that range, or omit the flag", c.Name(), current.ipv6)
		default: // from IPv4 to dual-stack
			var added clusternet.Options
			_, added.Pods6, _ = config.ParseRanges(wanted["podCIDR"]) // an omitted flag has no IPv6 range
			_, added.Services6, _ = config.ParseRanges(wanted["serviceCIDR"])
			pods, _ := netip.ParsePrefix(running.PodCIDR)
			if err := added.Validate(pods); err != nil {
				return nil, err
			}
			c.Fixed = false
		}
		kept = append(kept, c)
	}
	return kept, nil
}

// warnOfIgnoredRanges reports IPv6 ranges on a worker node of an IPv4 cluster.
func (u *upCommand) warnOfIgnoredRanges() {
	if !u.flags.config.NetworkOptions().DualStack() || u.dirs.Data == "" || !u.dirs.IsMember() {
		return
	}
	saved, hasSaved, _ := u.dirs.Read()
	ipv4Only := hasSaved && !saved.PodCIDR6.IsValid()
	if ipv4Only && isWorker(u.dirs) {
		fmt.Fprintln(u.ErrOut, "Warning: IPv6 ranges have no effect on a worker node: set them on a server")
	}
}
