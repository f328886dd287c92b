//go:build linux

package node

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// rangeChanges adjusts the changes of ranges whose IPv4 part is in force. It drops those that change
// nothing, and allows those that add a valid IPv6 range. last are the running agent's settings.
func rangeChanges(changes []config.Change, wanted config.Values, last agentdirs.Settings) (kept []config.Change, _ error) {
	inForce := map[string]struct {
		ipv4 string
		ipv6 netip.Prefix
	}{"pod-cidr": {last.PodCIDR, last.PodCIDR6}, "service-cidr": {last.ServiceCIDR, last.ServiceCIDR6}}
	for _, c := range changes {
		was, isRange := inForce[c.Flag]
		switch ipv4, ipv6, err := config.ParseRanges(c.To); {
		case !isRange || err != nil || ipv4.String() != was.ipv4:
		case !ipv6.IsValid() || ipv6 == was.ipv6:
			continue
		case was.ipv6.IsValid():
			return nil, fmt.Errorf("%s: the cluster has the IPv6 range %s, which cannot change: specify that range, or omit the flag", c.Name(), was.ipv6)
		default:
			var added clusternet.Options
			_, added.Pods6, _ = config.ParseRanges(wanted["podCIDR"]) // an omitted flag has no IPv6 range
			_, added.Services6, _ = config.ParseRanges(wanted["serviceCIDR"])
			pods, _ := netip.ParsePrefix(last.PodCIDR)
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
	last, known, _ := u.dirs.Read()
	if _, err := os.Stat(filepath.Join(u.dirs.Data, "journal")); known && !last.PodCIDR6.IsValid() && errors.Is(err, fs.ErrNotExist) {
		fmt.Fprintln(u.ErrOut, "Warning: IPv6 ranges have no effect on a worker node: set them on a server")
	}
}
