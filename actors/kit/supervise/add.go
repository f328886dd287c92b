package supervise

import (
	"fmt"

	"github.com/asynkron/protoactor-go/actor"
)

// addChild is the message that Add sends to the root.
type addChild struct {
	node  Node
	added chan struct{}
}

// Add starts n as the last child of the root, and returns once n has a mailbox. Unlike a child
// from [Spawn], n has its own statistics. An invalid or duplicate name fails the tree.
// An actor must not call Add.
func (r *Running) Add(n Node) {
	m := addChild{n, make(chan struct{})}
	r.system.Root.Send(r.system.NewLocalPID(r.name), m)
	select {
	case <-m.added:
	case <-r.done:
	}
}

// add handles addChild in the root supervisor.
func (g group) add(ctx actor.Context, m addChild) {
	if err := m.node.validate(); err != nil {
		panic(err)
	}
	const declared = true // as if it had been in the tree from the start
	child := g.cell.tree.newCell(g.cell, g.cell.path+"/"+m.node.Name, m.node, declared)
	g.cell.children = append(g.cell.children, child)
	g.spawn(ctx, child)
	close(m.added)
}

func (g group) spawn(ctx actor.Context, child *actorCell) {
	if _, err := ctx.SpawnNamed(g.cell.tree.props(child), child.node.Name); err != nil {
		panic(fmt.Errorf("supervise: start %s: %w", child.path, err))
	}
}
