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

// This file brings a worker node's watch stream (a session) up to date after it connects or falls behind.
// The node gets the changes that it missed, or a base: a full snapshot of its view, the objects that it
// may see.
//
// A position is a point in the cluster's history: Seq numbers the changes, and Incarnation counts the restores and
// recoveries. c.position is how far the node is. Server.dispatched is the state up to which the server has queued
// changes for its synced sessions, so a session can become synced only at exactly that position.

// catchUp sends updates until the node reaches the dispatched position, and then marks the session synced. It loops
// because that position advances while an update is being sent.
func (c *session) catchUp(ctx context.Context) error {
	s := c.server
	for {
		s.mu.Lock()
		atDispatched := s.dispatched.position.Incarnation == c.position.Incarnation && s.dispatched.position.Seq == c.position.Seq
		// A new session has no view yet. sendMissing builds it, even if the node has missed nothing.
		caughtUp := c.view != nil && atDispatched
		if c.synced || caughtUp {
			c.markSynced()
			s.mu.Unlock()
			return nil
		}
		target := s.dispatched
		s.mu.Unlock()
		if err := ctx.Err(); err != nil {
			return err
		}
		if target.position.Compare(c.position) < 0 { // the node is ahead: dispatching may lag behind the hub
			// Dispatch what the hub, this server's replica, already has. drain returns the new dispatched position.
			s.dispatch()
			if _, at, _ := c.drain(); at.Compare(c.position) < 0 {
				return status.Errorf(codes.Unavailable, "this server rolled back to %s, and node %s is at %s: use another server", at, c.node, c.position)
			}
			continue
		}
		if err := c.sendMissing(target); err != nil {
			return err
		}
	}
}

// sendMissing brings the node up to the given snapshot. It sends a base if the history is compacted,
// the cluster was restored or the rules of the view changed, and otherwise only the changes.
func (c *session) sendMissing(to snapshot) error {
	// The versions are those of the rules that define a view. replicaVersion is 0 if the node has no data yet.
	if c.replicaVersion != c.requestedVersion || to.position.Incarnation != c.position.Incarnation {
		return c.sendBase(to)
	}
	changes, err := to.state.Since(c.position.Seq, c.server.selectors.resources...)
	// Nodes receive other nodes' pods only while a NetworkPolicy exists, so the first policy and the deletion of
	// the last one change the view (togglesPeerPods). A feature's selector can also require a new base.
	if errors.Is(err, journal.ErrGone) || togglesPeerPods(to.state, changes) || c.server.selectors.needNewBase(c.node, changes...) {
		return c.sendBase(to)
	}
	if err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	encoded, err := c.encodeMissing(to.state, changes)
	if err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	return c.sendUpdate(dataOf(encoded), to.position)
}

// encodeMissing filters and encodes, for this node, the changes that led to state.
func (c *session) encodeMissing(state *journal.State, changes []journal.Changed) ([]encodedChange, error) {
	// Which changes concern the node depends on its view, such as the Secrets that its pods use. A new session has
	// none, so build the current view, and undo the changes to get the view at the node's position.
	if c.view == nil {
		v, err := c.server.selectors.newView(c.node, c.requestedVersion, state)
		if err != nil {
			return nil, err
		}
		if err := v.rewind(changes); err != nil {
			return nil, err
		}
		c.view = v
	}
	// history supplies the ConfigMaps and Secrets as they were at the time of each change.
	history := newSourceHistory(state, changes)
	var encoded []encodedChange
	for _, changed := range changes {
		// A change has a part for all nodes, such as a Service or a reduced copy of a Node or pod, and a part for
		// this node only. The node in exceptNode skips the reduced copy, because forNode gives it the full object.
		if p, ok := c.server.encoder.forAllNodes(changed, history); ok && p.exceptNode != c.node {
			encoded = append(encoded, p)
		}
		ownChanges, err := c.server.encoder.forNode(c.view, changed, history)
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
	v, err := c.server.selectors.newView(c.node, c.requestedVersion, snap.state)
	if err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	if err := c.send(c.server.encoder.base(v, snap), snap.position, &messages.FeedPart{Base: true, View: c.requestedVersion}); err != nil {
		return err
	}
	c.replicaVersion, c.view = c.requestedVersion, v
	return nil
}
