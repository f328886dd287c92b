package raftlog

import (
	"context"
	"sync"
)

// readBatcher coalesces concurrent read index requests. Callers that arrive during a fetch share the
// next one, because a linearizable read needs an index obtained after the read began.
type readBatcher struct {
	fetch func() (uint64, error)
	spawn func(func()) bool // returns false if the journal is closed

	mu      sync.Mutex
	running bool
	next    *readBatch
}

type readBatch struct {
	done chan struct{}
	seq  uint64
	err  error
}

// readIndex returns the result of the next fetch, or errClosed if the journal is closed.
func (r *readBatcher) readIndex(ctx context.Context, errClosed error) (uint64, error) {
	r.mu.Lock()
	if r.next == nil {
		r.next = &readBatch{done: make(chan struct{})}
	}
	batch := r.next
	if !r.running {
		if !r.spawn(r.run) {
			r.mu.Unlock()
			return 0, errClosed
		}
		r.running = true
	}
	r.mu.Unlock()
	select {
	case <-batch.done:
		return batch.seq, batch.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func (r *readBatcher) run() {
	for {
		r.mu.Lock()
		batch := r.next
		r.next = nil
		r.running = batch != nil
		r.mu.Unlock()
		if batch == nil {
			return
		}
		batch.seq, batch.err = r.fetch()
		close(batch.done)
	}
}
