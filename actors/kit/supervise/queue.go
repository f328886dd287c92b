package supervise

import (
	"sync"
	"time"

	"github.com/asynkron/protoactor-go/actor"
)

// Queue is work that waits for an actor beside its mailbox, as that of code which
// has queues of its own: it is shown and counted like the actor's messages. It may
// be used from anywhere.
type Queue struct {
	place *place

	mu      sync.Mutex
	waiting int
	filled  time.Duration // when it was last empty before something came
	came    time.Duration // when that came which was taken last
	handled uint64
	busy    time.Duration
	slowest time.Duration
}

// Beside returns the queue beside the mailbox of the actor whose ctx this is. It is
// that of this instance: the next one begins with an empty one.
func Beside(ctx actor.Context) *Queue {
	w, ok := ctx.(watched)
	if !ok {
		return &Queue{}
	}
	w.place.mu.Lock()
	defer w.place.mu.Unlock()
	if w.place.beside == nil {
		w.place.beside = &Queue{place: w.place}
	}
	return w.place.beside
}

func (q *Queue) now() time.Duration {
	if q.place == nil {
		return 0
	}
	return q.place.tree.clock()
}

// Added notes that something waits.
func (q *Queue) Added() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.waiting++; q.waiting == 1 {
		q.filled = q.now()
	}
}

// Taken notes that something waits no longer.
func (q *Queue) Taken() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting--
}

// Waited notes how long what was taken had waited.
func (q *Queue) Waited(d time.Duration) {
	q.mu.Lock()
	q.came = q.now() - d
	q.mu.Unlock()
	if q.place != nil {
		q.place.kind.waited.add(d)
	}
}

// Handled notes that something is done, and what it took.
func (q *Queue) Handled(d time.Duration) {
	q.mu.Lock()
	q.handled++
	q.busy += d
	q.slowest = max(q.slowest, d)
	q.mu.Unlock()
	if q.place != nil {
		q.place.kind.handled.add(d)
	}
}

// queue is how much waits and how long the first of it has; a nil q has nothing.
func (q *Queue) queue() (waiting int, oldest time.Duration) {
	if q == nil {
		return 0, 0
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.waiting > 0 {
		oldest = max(0, q.now()-max(q.came, q.filled))
	}
	return q.waiting, oldest
}

// add puts what was done beside the mailbox into how the actor fares.
func (q *Queue) add(s *Status) {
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
