package local

import (
	"context"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/listener"
)

// peerClocks reads the clocks of other nodes for the actor node/clock.
type peerClocks struct{ process *process }

// Nodes returns all other nodes on a server node, and the servers on a worker node.
func (c peerClocks) Nodes() (names []string) {
	p := c.process
	if p.cluster == nil {
		return nil
	}
	for _, r := range p.hub().List("nodes", "") {
		if r.Key.Name != p.settings.Name && (p.cluster.server() || r.Mentions(api.JournalAnnotation)) {
			names = append(names, r.Key.Name)
		}
	}
	return names
}

// Offset returns how far a node's clock is ahead of this node's.
func (c peerClocks) Offset(ctx context.Context, node string) (time.Duration, error) {
	address, err := c.process.cluster.addressOf(node)
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return listener.ClockOffset(ctx, c.process.cluster.store, node, address, time.Now)
}
