package member

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/deletednode"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Deleting a Node removes its node from the cluster. The only server cannot be removed, because it holds the cluster's
// state. Like a single node, it keeps its pods and creates its Node again.

// isOnlyServer reports whether this node is the only voter. It must also lead: while a cluster's first server
// rebuilds its journal, the first entries name it as the only voter too.
func (c *Cluster) isOnlyServer() bool {
	return c.isRaftLeader() && slices.Equal(c.voterIDs(), []string{c.raft.ID()})
}

func (c *Cluster) isRaftLeader() bool {
	if c.raft == nil {
		return false
	}
	leader, _ := c.raft.Leader()
	return leader == c.raft.ID()
}

// Feed returns this node's desired state. It lists no pods while the node's Node is missing, except on the only server.
func (c *Cluster) Feed() feed.Feed { return newMemberFeed(c.Hub(), c.settings.Name, c.isOnlyServer) }

type memberFeed struct {
	feed.Feed
	unconditional feed.Feed // lists the pods even without a Node
	isOnlyServer  func() bool
}

func newMemberFeed(hub *journal.Hub, node string, isOnlyServer func() bool) memberFeed {
	return memberFeed{Feed: feed.OfMember(hub, node), unconditional: feed.FromHub(hub, node), isOnlyServer: isOnlyServer}
}

// Pods implements [feed.Feed].
func (f memberFeed) Pods() ([]*corev1.Pod, uint64, error) {
	if f.isOnlyServer() {
		return f.unconditional.Pods()
	}
	return f.Feed.Pods()
}

// lastVersion returns the deleted Node name as it was at its deletion, or nil if that is unknown. before is a state
// from before the deletion, and now one from after it.
func lastVersion(name string, before, now *journal.State) *corev1.Node {
	last := journal.GetOrSkip[*corev1.Node](before, "", name)
	key := journal.Key[*corev1.Node]("", name)
	changes, _ := now.Since(before.Seq(), key.Resource) // if they have been compacted, the earlier version must do
	for _, c := range changes {
		if c.New != nil || c.Old.Key != key {
			continue
		}
		if deleted, err := journal.Decode[*corev1.Node](c.Old); err == nil {
			last = deleted
		}
	}
	return last
}

// restoreNode creates the missing Node of the only server. deleted is the last version that was seen, or nil.
func (c *Cluster) restoreNode(ctx context.Context, deleted *corev1.Node) {
	select {
	case <-c.serving: // joinServer is set
	default:
		return
	}
	node := c.settings.NewNode()
	node.Annotations = c.Annotations()
	deletednode.KeepPlacement(node, deleted)
	keepPodCIDRs(node, deleted, journal.ListOrSkip[*corev1.Node](c.Hub(), ""))
	switch err := c.joinServer.Enrol(ctx, node); {
	case err != nil && ctx.Err() == nil:
		c.log.Warn("cannot create the Node of the only server; trying again", "error", err)
	case err == nil && deleted != nil:
		c.log.Warn("the Node of the only server was deleted, and has been created again with its labels and taints, but without the annotations that were added to it")
	}
}

// keepPodCIDRs gives node the subnets in which the running pods have their addresses, unless another Node has taken them.
func keepPodCIDRs(node, deleted *corev1.Node, others []*corev1.Node) {
	if deleted == nil {
		return
	}
	taken := slices.ContainsFunc(others, func(other *corev1.Node) bool { return other.Spec.PodCIDR == deleted.Spec.PodCIDR })
	if !taken {
		node.Spec.PodCIDR = deleted.Spec.PodCIDR
		node.Spec.PodCIDRs = deleted.Spec.PodCIDRs
	}
}
