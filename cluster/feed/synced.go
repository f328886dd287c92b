package feed

import "github.com/troupe-sh/troupe/api"

// A session is synced once its node has caught up; the server then queues new changes for it. The
// callers of these methods hold Server.mu, except for drain.

// markSynced subscribes c to new changes. That includes changes to its sources, which are the ConfigMaps and Secrets
// that the node's pods and other objects reference, now or later.
func (c *session) markSynced() {
	if c.synced || c.server.sessions.byNode[c.node] != c { // already synced, or replaced by a newer session
		return
	}
	c.synced = true
	c.view.onReference = c.setReferenced
	for source := range c.view.refs {
		c.setReferenced(source, true)
	}
}

func (c *session) setReferenced(source api.Key, referenced bool) {
	c.server.sessions.setReferenced(c, source, referenced)
}

// push queues the changes of one Server.dispatch: common, which all nodes get and which has size bytes,
// and those staged for c's node. If deferred is set, common alone does not wake c.
// Large clusters defer changes to Nodes, because N nodes that join or fail together would otherwise cause N² messages.
func (c *session) push(common []encodedChange, size int, deferred bool) {
	hasOwn := len(c.queue.staged) > 0
	if len(common) == 0 && !hasOwn {
		return
	}
	if !c.queue.push(common, size) {
		// The queue has exceeded its size limit.
		c.resync()
		return
	}
	if hasOwn || !deferred {
		c.wake()
	}
}

// resync drops c's queue and makes c catch up from the hub's history.
func (c *session) resync() {
	if !c.synced {
		return
	}
	c.markUnsynced()
	c.wake()
}

// markUnsynced unsubscribes c and drops its view and queue.
func (c *session) markUnsynced() {
	if !c.synced {
		return
	}
	for source := range c.view.refs {
		c.setReferenced(source, false)
	}
	c.synced = false
	c.view = nil
	c.queue = sendQueue{}
}

func (c *session) wake() {
	select {
	case c.wakeup <- struct{}{}:
	default:
	}
}

// drain empties the queue. It returns the queued changes and the position that they lead to.
func (c *session) drain() (batches []changeBatch, at Position, synced bool) {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	return c.queue.drain(), c.server.dispatched.position, c.synced
}
