// Package children tracks the children of a supervisor that runs one actor per object.
//
// Stopping an actor is asynchronous, and its name is taken until the supervisor receives *actor.Terminated.
// A child therefore stays in the [Table] after [Table.Stop]. On *actor.Terminated, the supervisor calls
// [Table.Remove], and starts a new child if the object needs one again. On *actor.Stopping and
// *actor.Restarting, it calls [Table.Close].
package children

import (
	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
)

// Table holds at most one child for each key. The zero value is an empty table. Use it only inside Receive.
type Table[K comparable] struct {
	children map[K]child
	keys     map[string]K // by the child's PID
	closed   bool
}

type child struct {
	pid      *actor.PID
	stopping bool
}

// Start starts n as the child for key, which must have none. It panics if n's name is invalid or taken.
func (t *Table[K]) Start(ctx actor.Context, key K, n supervise.Node) {
	// A parent gets Terminated without watching. A watch would deliver a duplicate, possibly after a restart.
	pid, err := supervise.Spawn(ctx, n)
	if err != nil {
		panic(err)
	}
	if t.children == nil {
		t.children = map[K]child{}
		t.keys = map[string]K{}
	}
	t.children[key] = child{pid: pid}
	t.keys[pid.Id] = key
}

// Stop begins to stop key's child, if it is running.
func (t *Table[K]) Stop(ctx actor.Context, key K) {
	if t.Running(key) {
		pid := t.PID(key)
		t.children[key] = child{pid: pid, stopping: true}
		ctx.Stop(pid)
	}
}

// Send sends message to key's child, if it is running.
func (t *Table[K]) Send(ctx actor.Context, key K, message any) {
	if t.Running(key) {
		ctx.Send(t.PID(key), message)
	}
}

// Remove forgets a terminated child. Its results are those of [Table.Key].
func (t *Table[K]) Remove(pid *actor.PID) (key K, ok bool) {
	key, ok = t.Key(pid)
	if ok {
		delete(t.keys, pid.Id)
		delete(t.children, key)
	}
	return key, ok
}

// Close records that the supervisor is stopping or restarting. Its children stop with it and must not be
// replaced, so the table no longer recognizes their PIDs.
func (t *Table[K]) Close() { t.closed = true }

// Has reports whether key has a child, running or stopping.
func (t *Table[K]) Has(key K) bool { return t.PID(key) != nil }

// Running reports whether key has a child that is not stopping.
func (t *Table[K]) Running(key K) bool {
	c, ok := t.children[key]
	return ok && !c.stopping
}

// PID returns key's child, running or stopping, or nil.
func (t *Table[K]) PID(key K) *actor.PID { return t.children[key].pid }

// Key returns the key of the child pid. ok is false if pid is nil or not in the table, or after [Table.Close].
func (t *Table[K]) Key(pid *actor.PID) (key K, ok bool) {
	if pid == nil || t.closed {
		return key, false
	}
	key, ok = t.keys[pid.Id]
	return key, ok
}

// Sender returns the key of the child that sent the current message, or the zero key if no child did.
func (t *Table[K]) Sender(ctx actor.Context) K {
	key, _ := t.Key(ctx.Sender())
	return key
}

// Keys returns the keys of all children, in random order. Sort them before sending messages, so that the
// simulation stays deterministic.
func (t *Table[K]) Keys() []K {
	keys := make([]K, 0, len(t.children))
	for key := range t.children {
		keys = append(keys, key)
	}
	return keys
}

// Len returns the number of children, running or stopping.
func (t *Table[K]) Len() int { return len(t.children) }
