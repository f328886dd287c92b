package member

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

const (
	removalInterval = time.Second           // between checks that this node's Node exists
	feedTimeout     = 2 * time.Second       // for a worker node's feed (its watch stream) to become current
	feedInterval    = 50 * time.Millisecond // between checks of the feed
)

// removal is the result of watchForRemoval.
// checked is closed after the first check, and confirmed once the node is known to have been removed from
// the cluster.
type removal struct {
	checked, confirmed       <-chan struct{}
	setChecked, setConfirmed func()
}

func newRemoval() removal {
	checked, confirmed := make(chan struct{}), make(chan struct{})
	return removal{checked, confirmed, sync.OnceFunc(func() { close(checked) }), sync.OnceFunc(func() { close(confirmed) })}
}

func (r removal) isConfirmed() bool {
	select {
	case <-r.confirmed:
		return true
	default:
		return false
	}
}

// RemovalChecked is closed after the first check that this node is still a member.
func (c *Cluster) RemovalChecked() <-chan struct{} { return c.removal.checked }

// watchForRemoval checks the node's membership whenever its Node is missing. It also checks at the
// start, because a removed server receives no more journal entries. The only server gets its Node back instead.
func (c *Cluster) watchForRemoval(ctx context.Context) {
	withNode := c.Hub().Snapshot() // the last state that had the Node
	gone := c.isRemoved(ctx)
	for !gone {
		c.removal.setChecked()
		if !lifecycle.Sleep(ctx, removalInterval) {
			return
		}
		switch state := c.Hub().Snapshot(); {
		case journal.GetOrSkip[*corev1.Node](state, "", c.settings.Name) != nil:
			withNode = state
		case c.hasNode(): // it cannot be decoded
		case c.isOnlyServer():
			c.restoreNode(ctx, lastVersion(c.settings.Name, withNode, state))
		default:
			gone = c.isRemoved(ctx)
		}
	}
	c.reportRemoval()
	c.removal.setConfirmed()
	c.removal.setChecked()
}

// AwaitReplica waits until the local replica has caught up, which settled signals. On a cluster's first
// server, it then registers the Node. It returns earlier if noQuorum fires, or with an empty replica if the
// node was removed, so that its pods are stopped. c can be nil.
func (c *Cluster) AwaitReplica(ctx context.Context, settled <-chan struct{}, noQuorum <-chan time.Time) (current bool, err error) {
	var confirmed <-chan struct{}
	if c != nil {
		confirmed = c.removal.confirmed
	}
	select {
	case <-settled:
		return true, c.registerFounder(ctx)
	case <-ctx.Done():
		return false, ctx.Err()
	case <-noQuorum:
		if c == nil || !c.peersConfirmRemoval(ctx) {
			return false, nil
		}
	case <-confirmed:
	}
	c.clearReplica() // the node was removed
	return true, nil
}

// isRemoved reports whether the node is certainly no longer a member. A server asks the other
// servers, and a worker node waits for its feed. A leader is never removed: it transfers leadership first or,
// if the Nodes of all servers are deleted, becomes the only server.
func (c *Cluster) isRemoved(ctx context.Context) bool {
	if c.IsServer() {
		return c.peersConfirmRemoval(ctx) && !c.isRaftLeader()
	}
	ctx, cancel := context.WithTimeout(ctx, feedTimeout)
	defer cancel()
	select {
	case <-c.workerFeed.Settled():
	case <-ctx.Done():
		return false
	}
	for c.hasNode() && !c.workerFeed.Status().Current {
		if !lifecycle.Sleep(ctx, feedInterval) {
			return false
		}
	}
	return !c.hasNode()
}

// hasNode reports whether the replica has this node's Node.
func (c *Cluster) hasNode() bool {
	_, found := c.Hub().Get(api.Key{Resource: "nodes", Name: c.settings.Name})
	return found
}

// reportRemoval logs the removal with the next steps, and saves the text for "troupe up".
func (c *Cluster) reportRemoval() {
	o := c.settings
	rejoin := `To join again and keep this node's volumes, run "troupe down --purge --keep-volumes" here, and then "troupe up" with --join TOKEN ("troupe token create" on a server prints one)`
	if !c.IsServer() {
		rejoin = `To join again and keep this node's volumes and images, run "troupe down" here, and then "troupe up" with --join TOKEN ("troupe token create --role node" on a server prints one)`
	}
	text := fmt.Sprintf(`this host is no longer a member of cluster %s: node %s has left or was deleted. %s. To delete this host's data instead, run "troupe down --purge"; "troupe up" without --cluster and --consul then starts a single-node cluster`, c.store.Cluster().Name, o.Name, rejoin)
	if c.rejoinRefusal != nil {
		text += ". Joining with the given token failed: " + c.rejoinRefusal.Error()
	}
	c.log.Error("this node was removed from its cluster", "problem", text)
	if err := o.Dirs().SetRemoved(text); err != nil {
		c.log.Warn("cannot record the removal for the next start", "error", err)
	}
}

// peersConfirmRemoval asks the other servers whether this one was deleted while it was down, which
// its own replica cannot show. A response counts only if a quorum has confirmed the state
// that it comes from, and that state continues this server's.
func (c *Cluster) peersConfirmRemoval(ctx context.Context) bool {
	return c.anyServerConfirms(ctx, c.confirmsRemoval)
}

// hasLeftRaft asks the other servers whether this one, whose Node is deleted, has left Raft's configuration.
func (c *Cluster) hasLeftRaft(ctx context.Context) bool {
	return c.anyServerConfirms(ctx, c.confirmsLeftRaft)
}

// anyServerConfirms calls ask for all other servers concurrently, until one call returns true.
func (c *Cluster) anyServerConfirms(ctx context.Context, ask func(context.Context, *grpc.ClientConn) bool) bool {
	ctx, cancel := context.WithTimeout(ctx, QuorumTimeout)
	defer cancel()
	var confirmed atomic.Bool
	var asking sync.WaitGroup
	for _, address := range c.serverAddresses() {
		if address != c.tlsAddress() {
			asking.Go(func() {
				conn, err := c.dial(address)
				if err != nil {
					return
				}
				defer conn.Close()
				if ask(ctx, conn) {
					confirmed.Store(true)
					cancel()
				}
			})
		}
	}
	asking.Wait()
	return confirmed.Load()
}

func (c *Cluster) confirmsLeftRaft(ctx context.Context, conn *grpc.ClientConn) bool {
	steps, err := messages.NewClusterClient(conn).Leave(ctx, &messages.Leave{Node: c.settings.Name})
	for err == nil {
		var step *messages.Leaving
		step, err = steps.Recv()
		if step.GetStage() == messages.Leaving_STAGE_LEFT {
			return true
		}
	}
	return false
}

// confirmsRemoval opens this node's watch stream (its feed) on another server, and reports whether that
// server responds as it does to a removed node.
func (c *Cluster) confirmsRemoval(ctx context.Context, conn *grpc.ClientConn) bool {
	stream, err := messages.NewFeedsClient(conn).FollowFeed(ctx, &messages.FollowFeed{Node: c.settings.Name})
	if err != nil {
		return false
	}
	part, err := stream.Recv()         // a removed node gets an empty snapshot, and then the reason
	if err != nil || !part.GetBase() { // Base marks a snapshot
		return false
	}
	if header, err := stream.Header(); err != nil || !feed.ConfirmsRemoval(c.raft.Hub().Snapshot(), header, part) {
		return false
	}
	_, err = stream.Recv()
	return status.Code(err) == codes.PermissionDenied
}
