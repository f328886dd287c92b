// Package observe watches a node's local replica of the cluster state (the hub), like an informer's event
// handler. It is for code that runs outside an actor; actors use actors/kit/follow.
package observe

import (
	"context"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const batchSize = 1000

// Aspect calls onChange with the current state, and again whenever an object of the resource is
// created or deleted, or the value that aspect extracts from it changes. It returns when ctx is done.
func Aspect[T comparable](ctx context.Context, hub *journal.Hub, resource string, aspect func(api.Object) T, onChange func(*journal.State)) {
	wake := make(chan struct{}, 1)
	subscribe := func() *journal.Cursor {
		return hub.Subscribe(hub.Seq(), func() {
			select {
			case wake <- struct{}{}:
			default:
			}
		}, resource)
	}
	cursor := subscribe()
	defer func() { cursor.Close() }() // cursor may be replaced below
	changed := true
	for {
		if changed {
			onChange(hub.Snapshot())
		}
		select {
		case <-ctx.Done():
			return
		case <-wake:
		}
		// Drain the cursor: it signals wake again only after it has returned a partial batch.
		changed = false
		for {
			changes, _, err := cursor.Next(batchSize)
			if !changed {
				changed = err != nil || journal.Differ(changes, aspect)
			}
			if err != nil { // the history was compacted, as by a restore
				cursor.Close()
				cursor = subscribe()
			}
			if len(changes) < batchSize {
				break
			}
		}
	}
}
