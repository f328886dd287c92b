package journal

import (
	"cmp"

	"github.com/troupe-sh/troupe/api"
)

// scope is the part of a resource that wakes a cursor. An empty field matches everything.
type scope struct{ namespace, name string }

// cursorsByScope holds the parked cursors of one resource that have a scope.
type cursorsByScope map[scope]map[*Cursor]struct{}

// SubscribeWithin is [Hub.Subscribe] for one resource, but a waiting cursor is woken only by objects with the
// namespace and name of within. An empty namespace or name matches all. The cursor skips the other changes while
// it waits, so their compaction does not expire it. Next can still return some of them, which the reader must ignore.
func (h *Hub) SubscribeWithin(from uint64, wake func(), within api.Key) *Cursor {
	return h.register(&Cursor{
		hub: h, upTo: from, wake: wake,
		resources: []string{within.Resource}, scope: scope{within.Namespace, within.Name},
	})
}

// Position returns the sequence number from which a later watch can resume. It reads no changes.
func (c *Cursor) Position() uint64 {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	c.skipUnrelated(c.hub.Snapshot())
	return c.upTo
}

func (c *Cursor) hasScope() bool { return c.scope != scope{} }

// skipUnrelated advances c to s if c is parked with a scope: any change in that scope would have unparked it.
// The caller holds hub.mu, and s is a state whose wakes Publish has already determined.
func (c *Cursor) skipUnrelated(s *State) {
	if !c.hasScope() {
		return
	}
	if _, parked := c.hub.scoped[c.resources[0]][c.scope][c]; parked {
		c.upTo = max(c.upTo, s.seq)
	}
}

func (h *Hub) parkInScope(c *Cursor) {
	resource := c.resources[0]
	if h.scoped[resource] == nil {
		h.scoped[resource] = cursorsByScope{}
	}
	if h.scoped[resource][c.scope] == nil {
		h.scoped[resource][c.scope] = map[*Cursor]struct{}{}
	}
	h.scoped[resource][c.scope][c] = struct{}{}
}

func (h *Hub) unparkFromScope(c *Cursor) {
	byScope := h.scoped[c.resources[0]]
	delete(byScope[c.scope], c)
	if !c.closed { // an open cursor will park again, so keep its maps
		return
	}
	if len(byScope[c.scope]) == 0 {
		delete(byScope, c.scope)
	}
	if len(byScope) == 0 {
		delete(h.scoped, c.resources[0])
	}
}

// unparkChangedScopes unparks and returns the cursors whose scope has changed between two consecutive states.
func (h *Hub) unparkChangedScopes(before, after *State) (woken []*Cursor) {
	unpark := func(cursors map[*Cursor]struct{}) {
		for c := range cursors {
			if c.pending(after) {
				c.skipUnrelated(before)
				h.unparkFromScope(c)
				woken = append(woken, c)
			}
		}
	}
	for resource, byScope := range h.scoped {
		history, _ := after.histories.get(resource)
		if history.lastSeq() <= before.seq {
			continue
		}
		if history.compactedSeq > before.seq { // the changes are unknown, as after a restore, so all get ErrGone
			for _, cursors := range byScope {
				unpark(cursors)
			}
			continue
		}
		for i := history.indexAfter(before.seq); i < history.changes.length; i++ {
			change := history.changes.at(i)
			key := cmp.Or(change.New, change.Old).Key
			unpark(byScope[scope{key.Namespace, key.Name}])
			unpark(byScope[scope{namespace: key.Namespace}])
			unpark(byScope[scope{name: key.Name}])
		}
	}
	return woken
}
