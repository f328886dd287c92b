package follow

import (
	"errors"
	"fmt"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// NodeFeed watches this node's Node object. feed.Feed implements it.
type NodeFeed interface {
	WatchNode(wake func()) feed.NodeWatch
}

// Node is one actor's watch of this node's Node object. The first Get opens it.
type Node struct {
	Feed NodeFeed
	// Changed is called when the object may have changed since the last Get. It is not called again until the
	// actor has called Get.
	Changed func(actor.Context)

	watch feed.NodeWatch
	token watchToken
}

// Get returns the current object, or nil if it does not exist. The object is shared and must not be modified.
func (n *Node) Get(ctx actor.Context) *corev1.Node {
	if n.watch == nil {
		n.open(ctx)
	}
	node, _, err := n.watch.Node()
	if errors.Is(err, journal.ErrGone) { // after a restore, for example
		n.open(ctx)
		node, _, err = n.watch.Node()
	}
	if err != nil {
		panic(fmt.Errorf("read this node's Node object: %w", err))
	}
	return node
}

// Read calls Changed if w is from this watch.
func (n *Node) Read(ctx actor.Context, w Woken) {
	if n.watch != nil && w.token == &n.token {
		n.Changed(ctx)
	}
}

// Close stops the watch, if it is open.
func (n *Node) Close() {
	if n.watch != nil {
		n.watch.Close()
		n.watch = nil
	}
}

func (n *Node) open(ctx actor.Context) {
	n.Close()
	self, root := ctx.Self(), ctx.ActorSystem().Root
	n.watch = n.Feed.WatchNode(func() { root.Send(self, Woken{&n.token}) })
}
