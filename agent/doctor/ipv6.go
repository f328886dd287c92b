package doctor

import (
	"context"
	"errors"
	"strings"
)

// ipv6 checks that the kernel of a dual-stack node has IPv6. A node without it still runs IPv4 pods.
func ipv6(_ context.Context, e *examination) Finding {
	if !e.Network.DualStack() {
		return ok("not needed: the cluster has no IPv6 ranges")
	}
	const effect = ", so pods and Services have no IPv6 on this node"
	switch disabled, err := e.ReadFile("/proc/sys/net/ipv6/conf/lo/disable_ipv6"); {
	case errors.Is(err, ErrNotFound):
		return fail("the kernel has no IPv6"+effect, "remove ipv6.disable=1 from the kernel's command line and reboot, or use a kernel with CONFIG_IPV6")
	case err != nil:
		return unknown(err)
	case strings.TrimSpace(disabled) != "0":
		return fail("IPv6 is disabled by a sysctl"+effect, "run sysctl -w net.ipv6.conf.all.disable_ipv6=0, and remove the disable_ipv6 settings from /etc/sysctl.conf and /etc/sysctl.d")
	}
	return ok("enabled in the kernel")
}
