package nodehost

import (
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/podlink"
)

// unfilteredBridge reports the failure of [podlink.FilterBridges] while pods are attached to a bridge.
func unfilteredBridge(failure error) *messages.Reason {
	if failure == nil || !podlink.AnyBridged() {
		return nil
	}
	return why.Of("its Service rules", why.Stuck("ServiceRulesFailed",
		"do not apply between pods on one bridge: %v; load br_netfilter, set net.bridge.bridge-nf-call-iptables and -ip6tables to 1, and restart the agent", failure))
}
