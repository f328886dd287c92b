package supervise

import (
	"sync"
	"time"

	"github.com/asynkron/protoactor-go/actor"
)

// Queue collects the metrics of a work queue outside the actor's mailbox, such as that of an embedded
// Kubernetes controller. Its items are reported like the actor's messages. It is safe for concurrent use.
type Queue struct {
	cell *actorCell // nil for an actor outside a supervision tree

	mu             sync.Mutex
	waiting        int
	nonEmptySince  time.Duration // when an item last arrived in an empty queue
	lastEnqueuedAt time.Duration // the arrival time of the last dequeued item
	handled        uint64
	busy           time.Duration
	slowest        time.Duration
}

// Beside returns the calling actor's Queue. A restarted actor gets a new one.
func Beside(ctx actor.Context) *Queue {
	w, ok := ctx.(tracingContext)
	if !ok {
		return &Queue{}
	}
	w.cell.mu.Lock()
	defer w.cell.mu.Unlock()
	if w.cell.workQueue == nil {
		w.cell.workQueue = &Queue{cell: w.cell}
	}
	return w.cell.workQueue
}

func (q *Queue) now() time.Duration {
	if q.cell == nil {
		return 0
	}
	return q.cell.tree.clock()
}

// Added records that an item was enqueued.
func (q *Queue) Added() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting++
	if q.waiting == 1 {
		q.nonEmptySince = q.now()
	}
}

// Taken records that an item was dequeued.
func (q *Queue) Taken() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting--
}

// Waited records how long the dequeued item was in the queue.
func (q *Queue) Waited(d time.Duration) {
	q.mu.Lock()
	q.lastEnqueuedAt = q.now() - d
	q.mu.Unlock()
	if q.cell != nil {
		q.cell.kind.waited.add(d)
	}
}

// Handled records how long an item took to process.
func (q *Queue) Handled(d time.Duration) {
	q.mu.Lock()
	q.handled++
	q.busy += d
	q.slowest = max(q.slowest, d)
	q.mu.Unlock()
	if q.cell != nil {
		q.cell.kind.handled.add(d)
	}
}

// backlog returns the queue's depth and the estimated age of its oldest item. q may be nil.
func (q *Queue) backlog() (waiting int, oldest time.Duration) {
	if q == nil {
		return 0, 0
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.waiting > 0 {
		// The oldest item arrived after the last dequeued one, and not before the queue became non-empty.
		oldest = max(0, q.now()-max(q.lastEnqueuedAt, q.nonEmptySince))
	}
	return q.waiting, oldest
}

// addTo adds the queue's totals to an actor's status. q may be nil.
func (q *Queue) addTo(s *Status) {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	s.Handled += q.handled
	s.Busy += q.busy
	if q.slowest > s.Slowest {
		s.Slowest, s.SlowestMessage = q.slowest, "background work"
	}
}
