package rules

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
)

var (
	// liveNodeReasons are the warnings whose cause a Node condition or an observer reports while it lasts.
	liveNodeReasons = []string{
		liveness.DataDirectoryFailed, liveness.DataDirectoryStalled, liveness.ReplicaStale, liveness.UnreachableFromLeader,
		"PodNetworkUnreachable", "TestContainerFailed",
		"AgentHung", "ProcessUnresponsive",
		"AddressRangeConflict", "FirewallKeepsPodsOut", "HostServiceFailed", "NetworkPolicyNotEnforced", "NodeNotReady",
	}
	// notedNodeReasons are the warnings that are history or advice once the node works.
	notedNodeReasons = []string{"CallOverdue", "CNIPluginIgnored", "DeletingNodeFailed", "DuplicateNode", "FloatingAddressFailed", "LeaderIsolated", "NodeSettingIgnored", "ProcessRestarted", "Rebooted", "UpgradeRolledBack", "VolumeSizesNotEnforced"}
)

// isSettledNodeWarning reports whether o is a Node for which the Warning event e is not a cause, because e is
// outdated, is reported from the current state, or is shown as a note.
func isSettledNodeWarning(v view.View, o api.Object, e *corev1.Event) bool {
	n, ok := o.(*corev1.Node)
	if !ok {
		return false
	}
	if e.Reason == "NodeOutdated" {
		return features.CheckVersion(n) == nil
	}
	return !v.IsRecent(view.EventTime(e)) || slices.Contains(liveNodeReasons, e.Reason) || slices.Contains(notedNodeReasons, e.Reason)
}

// nodeHistory notes the newest recent event of each of notedNodeReasons.
func nodeHistory(v view.View, n *corev1.Node) []rule.Finding {
	var notes []*messages.Reason
	noted := map[string]bool{}
	for _, e := range v.Events(n) {
		if at := view.EventTime(e); slices.Contains(notedNodeReasons, e.Reason) && v.IsRecent(at) && !noted[e.Reason] {
			noted[e.Reason] = true
			notes = append(notes, why.Of("event "+e.Reason, since(at, why.Done("reports: %s", view.EventText(e)))))
		}
	}
	return rule.Notes(notes...)
}
