package feed

import (
	"bytes"
	"iter"
	"log/slog"
	"slices"

	iradix "github.com/hashicorp/go-immutable-radix/v2"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// This file encodes objects for the watch streams of worker nodes. What all nodes receive is encoded once;
// a node's view (its own Node and pods, and what they reference) is encoded for that node. "Peer" Nodes
// and pods are those of other nodes, trimmed to a few fields. Peer pods are sent only while the cluster has a
// NetworkPolicy, which may select them.

// encodedChange is a marshaled messages.FeedChange, which sessions can share.
type encodedChange struct {
	seq        uint64
	data       []byte
	exceptNode string // this node gets the full object instead
}

// snapshot is a cluster state with its Nodes encoded once for all sessions.
type snapshot struct {
	state    *journal.State
	position Position
	nodes    encodedNodes
}

func positionOf(state *journal.State) Position { return Position{state.Epoch(), state.Seq()} }

// encoder converts journal changes and states to feed messages.
type encoder struct {
	sharedResources []string // sent in full to every node
	decrypt         func(key api.Key, sealed []byte) ([]byte, error)
	log             *slog.Logger
	peers           *peerPodCache
}

func (e encoder) snapshot(state *journal.State) snapshot {
	all := iradix.New[encodedChange]().Txn()
	for _, r := range state.List(nodeResource, "") {
		if p, err := peerNodeEntry(r); err != nil {
			e.logSkipped(err)
		} else {
			all.Insert([]byte(r.Key.Name), p)
		}
	}
	return snapshot{state, positionOf(state), encodedNodes{all.CommitOnly()}}
}

func (e encoder) logSkipped(err error) {
	e.log.Warn("cannot encode an object for worker nodes; it is left out of their feeds", slog.Any("error", err))
}

// forAllNodes encodes the part of c that all nodes receive, and reports whether there is any.
func (e encoder) forAllNodes(c journal.Changed, history sourceHistory) (encodedChange, bool) {
	key := keyOf(c)
	var encoded encodedChange
	var err error
	switch {
	case slices.Contains(e.sharedResources, key.Resource):
		encoded, err = e.event(viewEvent{seq: c.Seq, key: key, record: c.New, trace: c.Because()})
	case key.Resource == podResource && includesPeerPods(history.state):
		encoded, err = peerPodChange(c)
	case key.Resource == nodeResource:
		encoded, err = peerNodeChange(key, c)
	}
	if err != nil {
		e.logSkipped(err)
	}
	return encoded, err == nil && encoded.data != nil
}

// peerNodeChange encodes the change of a Node for the other nodes. The result has no data if the fields
// that they receive are unchanged.
func peerNodeChange(key api.Key, c journal.Changed) (encodedChange, error) {
	oldValue, err := encodePeerNode(c.Old)
	if err != nil {
		oldValue = nil // the new value is sufficient
	}
	newValue, err := encodePeerNode(c.New)
	if err != nil {
		return encodedChange{}, err
	}
	if c.New != nil && bytes.Equal(oldValue, newValue) {
		return encodedChange{}, nil
	}
	data, err := encodeChange(c.Seq, key, c.New, newValue, c.Because())
	return encodedChange{seq: c.Seq, data: data, exceptNode: key.Name}, err
}

// forNode applies c to one node's view and encodes the resulting events.
func (e encoder) forNode(v *view, c journal.Changed, history sourceHistory) ([]encodedChange, error) {
	all, err := v.apply(c, history)
	if err != nil {
		return nil, err
	}
	var encoded []encodedChange
	for _, event := range all {
		event.trace = c.Because()
		p, err := e.event(event)
		if err != nil {
			return nil, err
		}
		encoded = append(encoded, p)
	}
	return encoded, nil
}

func (e encoder) event(event viewEvent) (encodedChange, error) {
	var value []byte
	if event.record != nil {
		var err error
		if value, err = e.decrypt(event.key, event.record.Value); err != nil {
			return encodedChange{}, err
		}
	}
	data, err := encodeChange(event.seq, event.key, event.record, value, event.trace)
	return encodedChange{seq: event.seq, data: data}, err
}

// base yields every object that a node sees: shared resources, other nodes' pods and Nodes, and its view.
func (e encoder) base(v *view, from snapshot) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for _, resource := range e.sharedResources {
			for _, r := range from.state.List(resource, "") {
				if p, err := e.event(viewEvent{key: r.Key, record: r}); !yield(p.data, err) {
					return
				}
			}
		}
		if includesPeerPods(from.state) {
			cache := e.peers.acquire(from.state.Count(podResource))
			for _, r := range from.state.List(podResource, "") {
				p, err := cache.get(r)
				if err != nil {
					e.logSkipped(err)
					continue
				}
				isPeerPod := p.data != nil && p.exceptNode != v.node
				if isPeerPod && !yield(p.data, nil) {
					return
				}
			}
		}
		for p := range from.nodes.all {
			if p.exceptNode != v.node && !yield(p.data, nil) {
				return
			}
		}
		for _, o := range v.list(from.state) {
			if p, err := e.event(o); !yield(p.data, err) {
				return
			}
		}
	}
}

// encodedNodes holds the trimmed, encoded Node objects by name.
type encodedNodes struct {
	tree any // a *nodeTree, hidden so that importers do not compile it again
}

type nodeTree = iradix.Tree[encodedChange]

// all yields the Nodes, sorted by name.
func (n *encodedNodes) all(yield func(encodedChange) bool) {
	n.tree.(*nodeTree).Root().Walk(func(_ []byte, p encodedChange) (stop bool) { return !yield(p) })
}

// apply updates the tree if c changes a Node. It skips a Node that cannot be encoded.
func (n *encodedNodes) apply(c journal.Changed) {
	key := keyOf(c)
	switch {
	case key.Resource != nodeResource:
	case c.New == nil:
		n.tree, _, _ = n.tree.(*nodeTree).Delete([]byte(key.Name))
	default:
		if p, err := peerNodeEntry(c.New); err == nil {
			n.tree, _, _ = n.tree.(*nodeTree).Insert([]byte(key.Name), p)
		}
	}
}

// peerNodeEntry encodes a Node for the bases (full snapshots) of other nodes.
func peerNodeEntry(r *journal.Record) (encodedChange, error) {
	value, err := encodePeerNode(r)
	if err != nil {
		return encodedChange{}, err
	}
	data, err := encodeChange(0, r.Key, r, value, tracing.Context{})
	return encodedChange{data: data, exceptNode: r.Key.Name}, err
}
