package mailbox

import (
	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/internal/workerpool"
)

// Crew is a goroutine pool for mailboxes and background work. Its idle goroutines never exit, so do not use a Crew
// for a test's actors.
type Crew struct{ pool *workerpool.Pool }

var _ actor.Dispatcher = (*Crew)(nil)

// NewCrew returns an empty pool.
func NewCrew() *Crew { return &Crew{workerpool.New(nil)} }

// Kernel is like [Real], but runs background work in the pool.
func (c *Crew) Kernel() Kernel { return On(realDriver{c.Schedule}) }

// Schedule implements [actor.Dispatcher]. A job never waits for another.
func (c *Crew) Schedule(job func()) { c.pool.Schedule(job) }

// Throughput implements [actor.Dispatcher].
func (c *Crew) Throughput() int { return c.pool.Throughput() }
