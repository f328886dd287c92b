package mailbox

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/internal/progress"
)

// remindEvery is how often an overdue call is published again. Events expire after an hour.
const remindEvery = 30 * time.Minute

// Ledger tracks the background calls of an actor system, except streams. A call stays in it until it returns, even
// if it was cancelled or its actor has stopped. The zero value is empty.
type Ledger struct {
	mu      sync.Mutex
	byActor map[string][]*trackedCall // by path, oldest first
}

// Tracked is an actor context whose calls are entered in a Ledger.
type Tracked interface {
	Ledger() (*Ledger, Caller, Subject)
}

// trackedCall is an entry of a Ledger.
type trackedCall struct {
	options CallOptions
	caller  Caller
	ledger  *Ledger
	work    *work
	system  *actor.ActorSystem
	began   time.Time

	// The ledger's mutex guards these fields.
	quietSince time.Time // began, or the time of the last progress
	reportedAt time.Time
	stopTimer  func()
	postponed  func() // starts the call; nil once it has started
	returned   bool
}

// goTracked is [Driver.Go] for a call of the actor of ctx. It enters the call in the actor's Ledger.
func (w *work) goTracked(c context.Context, ctx actor.Context, o CallOptions, run func(context.Context), then func()) {
	tracked, ok := ctx.(Tracked)
	if !ok || o.ReportAfter == 0 {
		w.driver.Go(func() { run(c) }, then)
		return
	}
	ledger, caller, subject := tracked.Ledger()
	o.About = cmp.Or(o.About, subject)
	now := w.Now()
	call := &trackedCall{options: o, caller: caller, ledger: ledger, work: w, system: ctx.ActorSystem(), began: now, quietSince: now}
	if o.Silence {
		c = progress.WithListener(c, call.recordProgress)
	}
	call.postponed = func() {
		abandoned := c.Err() != nil // while it was postponed: it could now undo the work of later calls
		w.driver.Go(func() {
			if !abandoned {
				run(c)
			}
			call.publishIfOverdue() // a call that its deadline has cancelled can return before the timer fires
			ledger.remove(call)
			ledger.startCalls(caller.Path)
		}, then)
	}
	ledger.add(call)
	ledger.startCalls(caller.Path)
}

// Calls lists the calls that have not returned, oldest first.
func (l *Ledger) Calls() []Call {
	l.mu.Lock()
	defer l.mu.Unlock()
	var all []Call
	for _, calls := range l.byActor {
		for _, c := range calls {
			all = append(all, c.status(c.work.Now()))
		}
	}
	slices.SortStableFunc(all, func(a, b Call) int {
		return cmp.Or(cmp.Compare(b.Age, a.Age), cmp.Compare(a.Caller.Path, b.Caller.Path))
	})
	return all
}

func (l *Ledger) add(c *trackedCall) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byActor == nil {
		l.byActor = map[string][]*trackedCall{}
	}
	l.byActor[c.caller.Path] = append(l.byActor[c.caller.Path], c)
	c.stopTimer = c.work.driver.AfterFunc(c.options.ReportAfter, c.timerFired)
}

func (l *Ledger) remove(c *trackedCall) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.returned = true
	c.stopTimer()
	path := c.caller.Path
	l.byActor[path] = slices.DeleteFunc(l.byActor[path], func(other *trackedCall) bool { return other == c })
	if len(l.byActor[path]) == 0 {
		delete(l.byActor, path)
	}
}

// startCalls starts the postponed calls of the actor at path, except those that repeat an unfinished one.
func (l *Ledger) startCalls(path string) {
	var due []func()
	l.mu.Lock()
	calls := l.byActor[path]
	for i, c := range calls {
		if c.postponed != nil && !slices.ContainsFunc(calls[:i], c.repeats) {
			due = append(due, c.postponed)
			c.postponed = nil
		}
	}
	l.mu.Unlock()
	for _, start := range due {
		start()
	}
}

// repeats reports whether c is a restarted actor's retry of earlier. One instance orders its calls itself, but it
// knows nothing of its predecessor's.
func (c *trackedCall) repeats(earlier *trackedCall) bool {
	sameJob := c.options.Name == earlier.options.Name && c.options.About == earlier.options.About
	return sameJob && c.work != earlier.work
}

// status requires the ledger's mutex.
func (c *trackedCall) status(now time.Time) Call {
	return Call{CallOptions: c.options, Caller: c.caller, Age: now.Sub(c.began), Overdue: c.timeLeft(now) <= 0}
}

// timeLeft requires the ledger's mutex.
func (c *trackedCall) timeLeft(now time.Time) time.Duration {
	return c.options.ReportAfter - now.Sub(c.quietSince)
}

func (c *trackedCall) recordProgress() {
	c.ledger.mu.Lock()
	defer c.ledger.mu.Unlock()
	c.quietSince = c.work.Now()
}

func (c *trackedCall) timerFired() {
	left := c.publishIfOverdue()
	next := remindEvery
	if left > 0 { // the call has made progress
		next = max(left, time.Second)
	}
	c.ledger.mu.Lock()
	defer c.ledger.mu.Unlock()
	if !c.returned {
		c.stopTimer = c.work.driver.AfterFunc(next, c.timerFired)
	}
}

// publishIfOverdue publishes an overdue call, at most once in remindEvery. It returns the time until the deadline.
func (c *trackedCall) publishIfOverdue() (left time.Duration) {
	c.ledger.mu.Lock()
	now := c.work.Now()
	status, left := c.status(now), c.timeLeft(now)
	due := status.Overdue && now.Sub(c.reportedAt) >= remindEvery
	if due {
		c.reportedAt = now
	}
	c.ledger.mu.Unlock()
	if due {
		c.system.EventStream.Publish(status)
	}
	return left
}
