package nodehealth

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/messages"
)

// journalReason makes a node's journal (its Raft datastore) the subject of r. It links r to the Node, so
// that a failure that the node also reports counts as one problem.
func journalReason(node string, r *messages.Reason) *messages.Reason {
	return why.For(why.Of("the journal on node "+node, r), why.Object(api.Key{Resource: "nodes", Name: node}))
}

// Journal reports that a server cannot store writes.
func Journal(node string, stalled bool, d Disk) *messages.Reason {
	minFree := int64(raftlog.DefaultRoom().Least(uint64(d.Size)))
	switch {
	case stalled:
		return journalReason(node, why.Stuck(catalog.JournalStalled, "cannot store writes, because its disk hangs or fails: check the disk and the kernel log"))
	case d.Free < minFree:
		return journalReason(node, why.Stuck(catalog.JournalFull, "has %s of free disk space, and a leader rejects most writes below %s: free space on the data disk", why.Bytes(d.Free), why.Bytes(minFree)))
	}
	return nil
}

// LaggingVoters reports the leader's unhealthy voters, except those whose node is a problem itself.
func LaggingVoters(servers []raftlog.Server, nodes []*corev1.Node, now time.Time) (all []*messages.Reason) {
	for _, s := range servers {
		lagging := s.Voter && !s.Leader && !s.Healthy
		settled := !s.StableSince.IsZero() && now.Sub(s.StableSince) >= settleTime
		if !lagging || !settled {
			continue
		}
		if i := slices.IndexFunc(nodes, func(n *corev1.Node) bool { return n.Annotations[api.JournalAnnotation] == s.ID && isSettled(n, now) }); i >= 0 {
			r := why.Stuck(catalog.VoterLagging, `does not keep up with the leader and lacks %d entries: check the node's disk and network, and "troupe members"`, s.Lag)
			all = append(all, journalReason(nodes[i].Name, why.Since(r, s.StableSince, time.Time{})))
		}
	}
	return all
}

// CatchingUp reports the progress of the servers that are catching up, as observations of their Nodes.
func CatchingUp(servers []raftlog.Server, nodes []*corev1.Node) (all []*messages.Observation) {
	for _, s := range servers {
		i := slices.IndexFunc(nodes, func(n *corev1.Node) bool { return n.Annotations[api.JournalAnnotation] == s.ID })
		if i >= 0 && s.CatchUpProgress != "" {
			r := why.Waiting(catalog.ServerCatchingUp, "is catching up with the leader, and %s: wait, and check the link's bandwidth if that does not advance", s.CatchUpProgress)
			all = append(all, why.Observation(api.KeyOf(nodes[i]), "", why.Of("its server", r)))
		}
	}
	return all
}
