// Package defaults resolves the settings whose defaults depend on the host and on the data
// directory: the node's name, the pod range and the Service range. An existing node keeps the
// values that it has, and a new node gets ranges that no network of its host uses.
package defaults

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/runtime/host"
)

// Candidates are address ranges in order of preference.
type Candidates []string

// The candidates start with the configuration's defaults. The later ones are for hosts
// that route all of 10.0.0.0/8, and then all of 172.16.0.0/12 too (RFC 2544).
var (
	Pods     = Candidates{"10.244.0.0/16", "10.245.0.0/16", "10.246.0.0/16", "10.247.0.0/16", "172.28.0.0/16", "172.26.0.0/16", "198.18.0.0/16"}
	Services = Candidates{"10.96.0.0/16", "10.97.0.0/16", "10.98.0.0/16", "10.99.0.0/16", "172.29.0.0/16", "172.27.0.0/16", "198.19.0.0/16"}
)

// Free returns the first candidate that overlaps neither the networks nor other, which may be invalid.
func (c Candidates) Free(networks []host.Network, other netip.Prefix) (string, bool) {
	for _, candidate := range c {
		if p := netip.MustParsePrefix(candidate); !p.Overlaps(other) && !overlaps(networks, p) {
			return candidate, true
		}
	}
	return "", false
}

// choose returns the first candidate, unless a network of the host overlaps it. It then returns a free
// candidate, if there is one. other is the cluster's other range (pods or Services). An overlap with other
// alone does not change the choice: validation rejects that configuration later.
func (c Candidates) choose(networks []host.Network, other string) string {
	preferred := c[0]
	if !overlaps(networks, netip.MustParsePrefix(preferred)) {
		return preferred
	}
	taken, _, _ := config.ParseRanges(other) // invalid if other is not chosen yet
	free, _ := c.Free(networks, taken)
	return cmp.Or(free, preferred)
}

func overlaps(networks []host.Network, p netip.Prefix) bool {
	return slices.ContainsFunc(networks, func(n host.Network) bool { return n.Prefix.Overlaps(p) })
}

// Unset clears the ranges in c. Call it before a file or flags are read, so that [Apply] can tell
// which of them were specified.
func Unset(c *config.Config) { c.PodCIDR, c.ServiceCIDR = "", "" }

// Apply fills in the name and the ranges that c lacks. last is what the data directory has
// recorded, and is zero for a new node, whose name stays empty.
func Apply(c *config.Config, last agentdirs.Settings) { apply(c, last, host.Networks) }

func apply(c *config.Config, last agentdirs.Settings, list func() ([]host.Network, error)) {
	c.Name = cmp.Or(c.Name, last.Node)
	c.PodCIDR = cmp.Or(c.PodCIDR, last.PodCIDR)
	c.ServiceCIDR = cmp.Or(c.ServiceCIDR, last.ServiceCIDR)
	if c.PodCIDR != "" && c.ServiceCIDR != "" {
		return
	}
	networks, _ := list() // after an error the first candidates apply, and "troupe doctor" reports the error
	if c.PodCIDR == "" {
		c.PodCIDR = Pods.choose(networks, c.ServiceCIDR)
	}
	if c.ServiceCIDR == "" {
		c.ServiceCIDR = Services.choose(networks, c.PodCIDR)
	}
}
