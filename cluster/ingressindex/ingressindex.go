// Package ingressindex maintains an [ingressapi.Index] of the Ingresses in a hub (a node's local replica).
package ingressindex

import (
	"sync"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Tracker updates its index when it is read, so it needs no goroutine and costs nothing while
// it is unused. It is safe for concurrent use.
type Tracker struct {
	hub *journal.Hub

	mu    sync.Mutex
	seq   uint64            // the journal's sequence number at the last read
	index *ingressapi.Index // nil before the first read
}

// New returns a tracker of hub.
func New(hub *journal.Hub) *Tracker { return &Tracker{hub: hub} }

// Read calls f with the current state and its index. f must not keep or modify the index.
func (t *Tracker) Read(f func(*journal.State, *ingressapi.Index)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	state := t.hub.Snapshot()
	if t.index == nil || !t.catchUp(state) {
		t.index = Build(state)
	}
	t.seq = state.Seq()
	f(state, t.index)
}

// catchUp applies the changes since the last read. It returns false if they are no longer known.
func (t *Tracker) catchUp(state *journal.State) bool {
	changes, err := state.Since(t.seq, ingressapi.IndexResources...)
	for _, c := range changes {
		if c.New == nil {
			t.index.See(c.Old.Key, nil)
		} else {
			t.index.See(c.New.Key, journal.DecodeOrSkip[api.Object](c.New))
		}
	}
	return err == nil
}

// Build returns the index of state. An object that cannot be decoded is not served.
func Build(state *journal.State) *ingressapi.Index {
	index := ingressapi.NewIndex()
	for _, resource := range ingressapi.IndexResources {
		for _, r := range state.List(resource, "") {
			index.See(r.Key, journal.DecodeOrSkip[api.Object](r))
		}
	}
	return index
}

// List returns a function that lists the readable objects of state.
func List(state *journal.State) func(resource, namespace string) []api.Object {
	return func(resource, namespace string) []api.Object {
		return journal.DecodeAllOrSkip[api.Object](state.List(resource, namespace))
	}
}
