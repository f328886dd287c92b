package mailbox

import (
	"sync/atomic"

	"github.com/asynkron/protoactor-go/actor"
)

// Crew runs mailboxes and slow work on goroutines that have run others before. A new
// one spends as long on growing its stack as on a short message. Some of them never end,
// so it is for a process's own actors, and not for a test's.
type Crew struct {
	jobs chan func()
	idle atomic.Int32
}

var _ actor.Dispatcher = (*Crew)(nil)

const (
	mostIdle   = 16
	throughput = 300 // messages until a mailbox lets others run, as with the library's dispatcher
)

// NewCrew returns one that has no goroutine yet.
func NewCrew() *Crew { return &Crew{jobs: make(chan func())} }

// Kernel is that of production, with its slow work done by c.
func (c *Crew) Kernel() Kernel { return On(real{c.Schedule}) }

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
		if c.idle.Add(1) > mostIdle {
			c.idle.Add(-1)
			return
		}
		job = <-c.jobs
		c.idle.Add(-1)
	}
}
