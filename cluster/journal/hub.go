package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/troupe-sh/troupe/api"
)

// ErrGone means that the requested changes were compacted, like HTTP 410 Gone. Relist and watch again.
var ErrGone = errors.New("gone")

// Hub serves reads and watches from a node's local replica, like the API server's watch cache. It
// starts no goroutines: wake callbacks run in the caller of Publish.
type Hub struct {
	state atomic.Pointer[State]

	mu           sync.Mutex
	lastCursorID uint64
	parked       map[string]map[*Cursor]struct{} // cursors waiting for changes, by resource or Everything
	scoped       map[string]cursorsByScope       // the waiting cursors that have a scope, by resource
	waiters      map[*seqWaiter]struct{}
}

// seqWaiter is a blocked call of Reached.
type seqWaiter struct {
	seq     uint64
	reached chan struct{}
}

// NewHub returns a hub that serves s.
func NewHub(s *State) *Hub {
	h := &Hub{
		parked:  make(map[string]map[*Cursor]struct{}),
		scoped:  make(map[string]cursorsByScope),
		waiters: make(map[*seqWaiter]struct{}),
	}
	h.state.Store(s)
	return h
}

// Snapshot returns the current state, which is immutable and stays readable.
func (h *Hub) Snapshot() *State { return h.state.Load() }

// Seq returns the sequence number of the last change.
func (h *Hub) Seq() uint64 { return h.Snapshot().Seq() }

// Get returns one object.
func (h *Hub) Get(k api.Key) (*Record, bool) { return h.Snapshot().Get(k) }

// List calls [State.List] on the current state.
func (h *Hub) List(resource, namespace string) []*Record {
	return h.Snapshot().List(resource, namespace)
}

// Index calls [State.Index] on the current state. Terms look like "node=n1" or "owner=<uid>".
func (h *Hub) Index(term, resource string) []*Record { return h.Snapshot().Index(term, resource) }

// Command returns the result of a command executed within [CommandAge], for responding to a retry.
func (h *Hub) Command(id string) (result []byte, ok bool) { return h.Snapshot().Command(id) }

// Publish makes s the current state and wakes the affected watchers. Calls must not be concurrent.
func (h *Hub) Publish(s *State) {
	h.mu.Lock()
	before := h.state.Swap(s)
	for waiter := range h.waiters {
		if s.seq >= waiter.seq {
			close(waiter.reached)
			delete(h.waiters, waiter)
		}
	}
	woken := h.unparkChangedScopes(before, s)
	for resource, cursors := range h.parked {
		if len(cursors) == 0 {
			continue
		}
		unchanged := resource != Everything && s.Last(resource) == before.Last(resource)
		if unchanged {
			continue
		}
		for c := range cursors {
			if c.pending(s) {
				woken = append(woken, c)
			}
		}
	}
	slices.SortFunc(woken, func(a, b *Cursor) int { return cmp.Compare(a.id, b.id) })
	woken = slices.Compact(woken) // a cursor is listed once per changed resource
	for _, c := range woken {
		h.unpark(c)
	}
	h.mu.Unlock()
	for _, c := range woken {
		c.wake()
	}
}

// Reached blocks until the replica has applied seq or ctx is done.
func (h *Hub) Reached(ctx context.Context, seq uint64) error {
	if h.Seq() >= seq {
		return nil
	}
	waiter := &seqWaiter{seq: seq, reached: make(chan struct{})}
	h.mu.Lock()
	if h.Seq() >= seq { // published meanwhile
		h.mu.Unlock()
		return nil
	}
	h.waiters[waiter] = struct{}{}
	h.mu.Unlock()
	select {
	case <-waiter.reached:
		return nil
	case <-ctx.Done():
		h.mu.Lock()
		delete(h.waiters, waiter)
		h.mu.Unlock()
		return fmt.Errorf("wait for change %d, the replica is at %d: %w", seq, h.Seq(), ctx.Err())
	}
}

// Until blocks until condition holds or ctx is done. It rechecks whenever one of the resources changes.
func (h *Hub) Until(ctx context.Context, condition func(*State) bool, resources ...string) error {
	for {
		current := h.Snapshot()
		if condition(current) {
			return nil
		}
		changed := make(chan struct{})
		cursor := h.Subscribe(current.Seq(), func() { close(changed) }, resources...)
		select {
		case <-changed:
			cursor.Close()
		case <-ctx.Done():
			cursor.Close()
			return ctx.Err()
		}
	}
}

// Everything subscribes to all resources, including those of future CRDs.
const Everything = ""

// Subscribe starts a watch of the changes after from. With no resources, or with [Everything], it
// watches all resources. wake is called once when changes are available, possibly before Subscribe
// returns, and again only after Next has returned fewer than max changes. wake must not block, because
// it runs on the goroutine that applies the log.
func (h *Hub) Subscribe(from uint64, wake func(), resources ...string) *Cursor {
	c := &Cursor{hub: h, upTo: from, wake: wake}
	if !slices.Contains(resources, Everything) {
		c.resources = slices.Compact(slices.Sorted(slices.Values(resources)))
	}
	return h.register(c)
}

// register parks a new cursor, or wakes it if changes are available.
func (h *Hub) register(c *Cursor) *Cursor {
	h.mu.Lock()
	h.lastCursorID++
	c.id = h.lastCursorID
	ready := c.pending(h.state.Load())
	if !ready {
		h.park(c)
	}
	h.mu.Unlock()
	if ready {
		c.wake()
	}
	return c
}

// park registers c to be woken by the next change to its resources. The caller holds h.mu.
func (h *Hub) park(c *Cursor) {
	if c.hasScope() {
		h.parkInScope(c)
		return
	}
	for _, resource := range c.parkKeys() {
		if h.parked[resource] == nil {
			h.parked[resource] = make(map[*Cursor]struct{})
		}
		h.parked[resource][c] = struct{}{}
	}
}

func (h *Hub) unpark(c *Cursor) {
	if c.hasScope() {
		h.unparkFromScope(c)
		return
	}
	for _, resource := range c.parkKeys() {
		delete(h.parked[resource], c)
		if len(h.parked[resource]) == 0 && c.closed { // an open cursor will park again, so keep its map
			delete(h.parked, resource)
		}
	}
}

// Cursor reads the changes of a subscription, each once and in order. One
// goroutine (or actor) at a time may use it.
type Cursor struct {
	hub       *Hub
	id        uint64
	resources []string // empty means all
	scope     scope    // if set, there is exactly one resource
	wake      func()

	// Guarded by hub.mu while parked, and otherwise owned by the reader.
	upTo   uint64 // changes up to this sequence number have been read
	closed bool
}

// Next returns up to max changes, and the sequence number from which a later watch can resume. Changes
// that share a number, as in a worker node's partial replica, are returned together even beyond max. The only error
// is ErrGone: the cursor fell behind or started too far back.
func (c *Cursor) Next(max int) (changes []Changed, upTo uint64, err error) {
	return c.AppendNext(nil, max)
}

// AppendNext is Next with a reusable buffer, whose length must be zero.
func (c *Cursor) AppendNext(changes []Changed, max int) (_ []Changed, upTo uint64, err error) {
	c.unpark()
	for {
		s := c.hub.Snapshot()
		changes, err = c.read(s, changes, max)
		upTo = c.upTo // Publish may advance c once it is parked
		if err != nil {
			return nil, upTo, err
		}
		if len(changes) >= max {
			return changes, upTo, nil
		}
		if parked := c.parkAt(s); parked { // otherwise there are new changes to read
			return changes, upTo, nil
		}
	}
}

// Close ends the subscription. A concurrent wake may still be delivered.
func (c *Cursor) Close() {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	c.closed = true
	c.hub.unpark(c)
}

// unpark gives the reader exclusive access to c. A reader may call Next without having been woken.
func (c *Cursor) unpark() {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	c.skipUnrelated(c.hub.Snapshot())
	c.hub.unpark(c)
}

// parkAt registers c for a wake. It returns false if changes for c were published after s.
func (c *Cursor) parkAt(s *State) bool {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	if current := c.hub.state.Load(); current != s && c.pending(current) {
		return false
	}
	if !c.closed {
		c.hub.park(c)
	}
	return true
}

// read appends c's unread changes in s, merged in sequence order, and advances c.
func (c *Cursor) read(s *State, changes []Changed, max int) ([]Changed, error) {
	histories := c.unreadHistories(s)
	next := make([]int, len(histories)) // the index of each history's first unread change
	unread := 0
	for i, history := range histories {
		if c.upTo < history.compactedSeq {
			return nil, fmt.Errorf("%w: the changes of %s between %d and %d were compacted: list again",
				ErrGone, history.resource, c.upTo, history.compactedSeq)
		}
		next[i] = history.indexAfter(c.upTo)
		unread += history.changes.length - next[i]
	}
	changes = slices.Grow(changes, min(unread, max-len(changes)))
	for {
		// Pick the history whose next unread change is the oldest.
		oldest := -1
		for i, history := range histories {
			if next[i] >= history.changes.length {
				continue
			}
			if oldest < 0 || history.changes.at(next[i]).Seq < histories[oldest].changes.at(next[oldest]).Seq {
				oldest = i
			}
		}
		if oldest < 0 {
			if s.seq > c.upTo {
				c.upTo = s.seq
			}
			return changes, nil
		}
		change := histories[oldest].changes.at(next[oldest])
		if len(changes) >= max && change.Seq != c.upTo { // changes with the same number stay together
			return changes, nil
		}
		next[oldest]++
		changes = append(changes, change)
		c.upTo = change.Seq
	}
}

// pending reports whether Next would return changes or an error.
func (c *Cursor) pending(s *State) bool {
	if len(c.resources) > 0 {
		return slices.ContainsFunc(c.resources, func(resource string) bool { return s.Last(resource) > c.upTo })
	}
	for history := range s.histories.all {
		if history.lastSeq() > c.upTo {
			return true
		}
	}
	return false
}

// unreadHistories returns the watched histories with changes after c.upTo, sorted by resource.
func (c *Cursor) unreadHistories(s *State) []watchHistory {
	var found []watchHistory
	if len(c.resources) == 0 {
		for history := range s.histories.all {
			if history.lastSeq() > c.upTo {
				found = append(found, history)
			}
		}
	}
	for _, resource := range c.resources {
		if history, ok := s.histories.get(resource); ok && history.lastSeq() > c.upTo {
			found = append(found, history)
		}
	}
	return found
}

// parkKeys returns c's keys in Hub.parked.
func (c *Cursor) parkKeys() []string {
	if len(c.resources) == 0 {
		return []string{Everything}
	}
	return c.resources
}
