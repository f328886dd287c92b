package member

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/between/link"
	heartbeats "github.com/troupe-sh/troupe/actors/control/liveness"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// cachedLeader maps the leader's Raft ID to its node.
type cachedLeader struct{ id, node string }

// Leader returns the leader's node name; "" if it is not known.
func (c *Cluster) Leader() string {
	if !c.started.Load() {
		return ""
	}
	if c.raft == nil { // a worker node learns the leader's address from its watch stream
		return c.nodeAt(c.workerFeed.Status().Leader)
	}
	id, _ := c.raft.Leader()
	if last := c.lastLeader.Load(); last != nil && last.id == id { // this runs for each message, and an ID never moves to another node
		return last.node
	}
	node := c.nodeByRaftID(id)
	if node != "" {
		c.lastLeader.Store(&cachedLeader{id, node})
	}
	return node
}

// nodeByRaftID returns the node with a Raft ID; "" if it is not known.
func (c *Cluster) nodeByRaftID(id string) string {
	switch {
	case id == "":
		return ""
	case id == c.raft.ID():
		return c.settings.Name
	}
	for _, r := range c.raft.Hub().List("nodes", "") {
		if node := journal.DecodeOrSkip[*corev1.Node](r); node != nil && node.Annotations[api.JournalAnnotation] == id {
			return r.Key.Name
		}
	}
	for _, m := range c.members.Members() {
		if m.Machine == id { // a replica that is behind knows no nodes yet
			return m.Node
		}
	}
	return ""
}

// onLeaderChange returns a callback that abandons the requests to the previous leader, which may
// be frozen or cut off.
func (c *Cluster) onLeaderChange() func(id, address string) {
	last := ""
	return func(id, _ string) {
		node := c.nodeByRaftID(id)
		if node == "" {
			return
		}
		if last != "" && last != node {
			c.failRequestsTo(last)
		}
		last = node
	}
}

// failRequestsTo fails the pending requests to a node.
func (c *Cluster) failRequestsTo(node string) {
	c.system.Root.Send(c.system.NewLocalPID(actors.LinkPath), link.Lost{Node: node})
}

// Leadership lets the liveness controller compare heartbeats with Raft's contact to the voters,
// and transfer leadership.
func (c *Cluster) Leadership() *heartbeats.Leadership {
	recent := max(liveness.Every, c.settings.Failure.Election.Duration)
	l := &heartbeats.Leadership{Transfer: c.raft.TransferLeadership, TransferTo: c.raft.TransferLeadershipTo, Responding: func() (ids []string) {
		for _, s := range c.raft.Servers() {
			respondedRecently := s.LastContact >= 0 && s.LastContact < recent // negative: never
			if s.Voter && !s.Leader && respondedRecently {
				ids = append(ids, s.ID)
			}
		}
		return ids
	}}
	// l remembers the last other leader, which may have stepped down because it is isolated. If this server is a
	// witness (a server that runs no pods), it waits before it hands leadership back to that one.
	c.raft.WatchLeader(func(id, _ string) {
		if id != "" && id != c.raft.ID() {
			l.Follows(id)
		}
	})
	return l
}
