package e2e

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/test/lab"
)

// The IPv6 ranges of [DualStackFlags].
const (
	PodRange6     = "fd77:1::/56"
	ServiceRange6 = "fd77:2::/112"
)

// DualStackFlags returns the flags of "troupe up" for a dual-stack cluster, followed by more.
func DualStackFlags(more ...string) []string {
	return slices.Concat([]string{"--pod-cidr", "10.244.0.0/16," + PodRange6, "--service-cidr", "10.96.0.0/16," + ServiceRange6}, more)
}

// StartDualStack starts a dual-stack single-node cluster, and loads images. Its host has an
// address of each family on a switch of its own, and runs its own containerd.
func StartDualStack(t lab.TB, images ...string) *lab.Host {
	t.Helper()
	return StartWith(t, lab.Options{Switch: lab.NewSwitch(t).EnableIPv6(), Flags: DualStackFlags()}, images...)
}

// NewDualStackCluster is [NewCluster] with [DualStackFlags], for hosts that have IPv6 addresses. For
// hosts that have none, pass those flags to [NewCluster].
func NewDualStackCluster(t *testing.T, flags ...string) *lab.Cluster {
	t.Helper()
	c := NewCluster(t, DualStackFlags(flags...)...)
	c.Net.EnableIPv6()
	return c
}

// OutsideClient returns a host without an agent on the switch of node.
func OutsideClient(t lab.TB, node *lab.Host) *lab.Host {
	t.Helper()
	return lab.NewHost(t, lab.Options{Switch: node.Options.Switch})
}

// URL returns the HTTP URL of a port at an address of either family.
func URL(a netip.Addr, port uint16) string {
	return "http://" + netip.AddrPortFrom(a, port).String() + "/"
}
