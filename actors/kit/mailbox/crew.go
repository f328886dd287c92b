package mailbox

import (
	"sync/atomic"

	"github.com/asynkron/protoactor-go/actor"
)

// Crew is a goroutine pool for mailboxes and background work. A new goroutine spends as long growing its
// stack as handling a short message. Up to maxIdle goroutines never exit, so do not use a Crew for a test's
// actors.
type Crew struct {
	jobs chan func()
	idle atomic.Int32
}

var _ actor.Dispatcher = (*Crew)(nil)

const (
	maxIdle    = 16
	throughput = 300 // messages before a mailbox yields, as in protoactor's default dispatcher
)

// NewCrew returns an empty pool.
func NewCrew() *Crew { return &Crew{jobs: make(chan func())} }

// Kernel is like [Real], but runs background work in the pool.
func (c *Crew) Kernel() Kernel { return On(realDriver{c.Schedule}) }

// Schedule implements [actor.Dispatcher]. A job never waits for another.
func (c *Crew) Schedule(job func()) {
	select {
	case c.jobs <- job:
	default:
		go c.serve(job)
	}
}

// Throughput implements [actor.Dispatcher].
func (*Crew) Throughput() int { return throughput }

func (c *Crew) serve(job func()) {
	for {
		job()
		if c.idle.Add(1) > maxIdle {
			c.idle.Add(-1)
			return
		}
		job = <-c.jobs
		c.idle.Add(-1)
	}
}
