package feed

import (
	"context"
	"errors"
	"iter"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// catchUp sends updates until the node reaches the server's dispatched position, and then marks the
// session synced, so that new changes are queued for it.
func (c *session) catchUp(ctx context.Context) error {
	s := c.server
	for {
		s.mu.Lock()
		atDispatched := s.dispatched.at.Incarnation == c.at.Incarnation && s.dispatched.at.Seq == c.at.Seq
		if c.synced || c.view != nil && atDispatched {
			c.markSynced()
			s.mu.Unlock()
			return nil
		}
		to := s.dispatched
		s.mu.Unlock()
		if err := ctx.Err(); err != nil {
			return err
		}
		if to.at.Compare(c.at) < 0 { // the node is ahead: dispatching may lag behind the hub
			s.dispatch()
			if _, at, _ := c.drain(); at.Compare(c.at) < 0 {
				return status.Errorf(codes.Unavailable, "this server rolled back to %s, and node %s is at %s: use another server", at, c.node, c.at)
			}
			continue
		}
		if err := c.sendMissing(to); err != nil {
			return err
		}
	}
}

// sendMissing brings the node up to the given snapshot. It sends a base if the history is compacted,
// the cluster was restored or the rules of the view changed, and otherwise only the changes.
func (c *session) sendMissing(to snapshot) error {
	if c.replicaVersion != c.version || to.at.Incarnation != c.at.Incarnation {
		return c.sendBase(to)
	}
	changes, err := to.state.Since(c.at.Seq, c.server.selectors.resources...)
	if errors.Is(err, journal.ErrGone) || togglesPeerPods(to.state, changes) || c.server.selectors.invalidate(c.node, changes...) {
		return c.sendBase(to)
	}
	if err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	encoded, err := c.encodeMissing(to.state, changes)
	if err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	return c.sendUpdate(dataOf(encoded), to.at)
}

// encodeMissing filters and encodes, for this node, the changes that led to state.
func (c *session) encodeMissing(state *journal.State, changes []journal.Changed) ([]encodedChange, error) {
	if c.view == nil {
		v, err := c.server.selectors.newView(c.node, c.version, state)
		if err != nil {
			return nil, err
		}
		if err := v.rewind(changes); err != nil {
			return nil, err
		}
		c.view = v
	}
	w := newSourceHistory(state, changes)
	var encoded []encodedChange
	for _, changed := range changes {
		if p, ok := c.server.encode.common(changed, w); ok && p.exceptNode != c.node {
			encoded = append(encoded, p)
		}
		ownChanges, err := c.server.encode.forNode(c.view, changed, w)
		if err != nil {
			return nil, err
		}
		encoded = append(encoded, ownChanges...)
	}
	return encoded, nil
}

func dataOf(encoded []encodedChange) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for _, p := range encoded {
			if !yield(p.data) {
				return
			}
		}
	}
}

// sendBase sends a full snapshot of the objects that the node sees.
func (c *session) sendBase(snap snapshot) error {
	v, err := c.server.selectors.newView(c.node, c.version, snap.state)
	if err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	if err := c.send(c.server.encode.base(v, snap), snap.at, &messages.FeedPart{Base: true, View: c.version}); err != nil {
		return err
	}
	c.replicaVersion, c.view = c.version, v
	return nil
}
