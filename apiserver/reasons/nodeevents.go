package reasons

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
)

var (
	// liveNodeReasons are the warnings whose cause a Node condition or an [Observer] reports while it lasts.
	liveNodeReasons = []string{
		liveness.DataDirectoryFailed, liveness.DataDirectoryStalled, liveness.ReplicaStale, liveness.UnreachableFromLeader,
		"AddressRangeConflict", "FirewallKeepsPodsOut", "HostServiceFailed", "NetworkPolicyNotEnforced", "NodeNotReady",
	}
	// notedNodeReasons are the warnings that are history or advice once the node works.
	notedNodeReasons = []string{"CNIPluginIgnored", "DeletingNodeFailed", "DuplicateNode", "FloatingAddressFailed", "LeaderIsolated", "NodeSettingIgnored", "Rebooted", "UpgradeRolledBack", "VolumeSizesNotEnforced"}
)

// isSettledNodeWarning reports whether o is a Node for which the Warning event e is not a cause, because e is
// outdated, is reported from the current state, or is shown as a note.
func (q *inquiry) isSettledNodeWarning(o api.Object, e *corev1.Event) bool {
	n, ok := o.(*corev1.Node)
	if !ok {
		return false
	}
	if e.Reason == "NodeOutdated" {
		return features.CheckVersion(n) == nil
	}
	return !q.isRecent(eventTime(e)) || slices.Contains(liveNodeReasons, e.Reason) || slices.Contains(notedNodeReasons, e.Reason)
}

// addNodeNotes adds the newest recent event of each of notedNodeReasons to r, as a note that is not a problem.
func (q *inquiry) addNodeNotes(r *messages.Reason, n *corev1.Node) {
	noted := map[string]bool{}
	for _, e := range q.events(n) {
		if slices.Contains(notedNodeReasons, e.Reason) && q.isRecent(eventTime(e)) && !noted[e.Reason] {
			noted[e.Reason] = true
			r.Notes = append(r.Notes, why.Of("event "+e.Reason, why.Since(why.Done("reports: %s", q.eventText(e)), eventTime(e), time.Time{})))
		}
	}
}
