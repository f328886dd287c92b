// Package workerpool reuses goroutines. A new goroutine spends as long growing its stack as handling a short message.
package workerpool

import "sync/atomic"

const (
	maxIdle    = 16
	throughput = 300 // messages before a mailbox yields, as in protoactor's default dispatcher
)

// Pool is a dispatcher for protoactor that keeps up to maxIdle idle goroutines.
type Pool struct {
	jobs chan func()
	idle atomic.Int32
	stop <-chan struct{}
}

// New returns an empty pool. Its idle goroutines exit once stop is closed, or never if stop is nil.
func New(stop <-chan struct{}) *Pool { return &Pool{jobs: make(chan func()), stop: stop} }

// Schedule runs job in the background. A job never waits for another.
func (p *Pool) Schedule(job func()) {
	select {
	case p.jobs <- job:
	default:
		go p.serve(job)
	}
}

// Throughput returns the number of messages after which a mailbox yields.
func (*Pool) Throughput() int { return throughput }

func (p *Pool) serve(job func()) {
	for job != nil {
		job()
		job = p.nextJob()
	}
}

// nextJob returns nil if the calling goroutine is no longer needed.
func (p *Pool) nextJob() func() {
	defer p.idle.Add(-1)
	if p.idle.Add(1) > maxIdle {
		return nil
	}
	select {
	case job := <-p.jobs:
		return job
	case <-p.stop:
		return nil
	}
}
