package mailbox

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"k8s.io/apimachinery/pkg/types"
)

// Driver supplies a Kernel's clock, concurrency and randomness. It is the only part that differs between
// production and the simulation.
type Driver interface {
	Now() time.Time
	// AfterFunc calls f once d has passed, unless stop is called before.
	AfterFunc(d time.Duration, f func()) (stop func())
	// Go calls f and afterwards then, both outside the calling actor.
	Go(f, then func())
	NewUID() types.UID
}

// On returns a Kernel that uses d.
func On(d Driver) Kernel { return kernel{d} }

type kernel struct{ driver Driver }

func (k kernel) New() Work {
	return &work{driver: k.driver}
}

// work implements [Work].
type work struct {
	driver     Driver
	mu         sync.Mutex
	registered bool                 // register has run
	inFlight   map[*flight]struct{} // nil when empty, which saves memory for idle actors
}

// add and remove require w.mu. remove reports whether f was still pending.
func (w *work) add(f *flight) {
	if w.inFlight == nil {
		w.inFlight = map[*flight]struct{}{}
	}
	w.inFlight[f] = struct{}{}
}

func (w *work) remove(f *flight) (pending bool) {
	_, pending = w.inFlight[f]
	delete(w.inFlight, f)
	if len(w.inFlight) == 0 {
		w.inFlight = nil
	}
	return pending
}

// flight is a timer or background call, and also the message that carries its result. Cancelling removes it
// from work.inFlight, after which Open drops it even if it is already in the mailbox.
type flight struct {
	work     *work
	message  any
	panicked *Panic
	since    time.Time
	wait     time.Duration             // of a timer
	name     string                    // of a call, if it has one
	run      func(context.Context) any // nil for a timer
	span     *workSpan                 // nil if the call is not traced
	cancel   func()                    // stops the timer or cancels the context; set before other goroutines can see it
}

func (w *work) Now() time.Time { return w.driver.Now() }

func (w *work) NewUID() types.UID { return w.driver.NewUID() }

func (w *work) After(ctx actor.Context, d time.Duration, message any) context.CancelFunc {
	return w.after(ctx, d, message, w.driver.AfterFunc)
}

func (w *work) after(ctx actor.Context, d time.Duration, message any, timer func(time.Duration, func()) func()) context.CancelFunc {
	f := &flight{work: w, message: message, since: w.driver.Now(), wait: d}
	w.register(ctx)
	self, root := ctx.Self(), ctx.ActorSystem().Root
	w.mu.Lock()
	defer w.mu.Unlock()
	w.add(f)
	f.cancel = timer(d, func() { w.deliver(f, root, self) })
	return func() { w.cancelFlight(f) }
}

func (w *work) Go(ctx actor.Context, run func(context.Context) any) context.CancelFunc {
	return w.start(ctx, CallOptions{}, run)
}

// GoWith is [Work.Go] for a call with a name and a deadline.
func GoWith(ctx actor.Context, w Work, o CallOptions, run func(context.Context) any) context.CancelFunc {
	if own, ok := w.(*work); ok {
		return own.start(ctx, o, withTimeout(own.driver, o.CancelAfter, run))
	}
	return w.Go(ctx, withTimeout(nil, o.CancelAfter, run)) // another package's Work keeps its own records
}

func (w *work) start(ctx actor.Context, o CallOptions, run func(context.Context) any) context.CancelFunc {
	c, cancel := context.WithCancel(context.Background())
	f := &flight{work: w, cancel: cancel, since: w.driver.Now(), name: o.Name, run: run}
	w.register(ctx)
	f.startSpan(ctx)
	self, root := ctx.Self(), ctx.ActorSystem().Root
	w.mu.Lock()
	w.add(f)
	w.mu.Unlock()
	w.goTracked(c, ctx, o, func(c context.Context) {
		defer cancel()
		defer func() {
			if r := recover(); r != nil {
				f.panicked = &Panic{Reason: r, Stack: debug.Stack()}
			}
			if f.span != nil {
				f.endSpan(w.driver.Now())
			}
		}()
		f.message = run(c)
	}, func() { w.deliver(f, root, self) })
	return func() { w.cancelFlight(f) }
}

func (w *work) Cancel() {
	w.mu.Lock()
	inFlight := w.inFlight
	w.inFlight = nil
	w.mu.Unlock()
	for f := range inFlight {
		f.cancel()
	}
}

// deliver sends f to its actor. It holds the lock while sending, so that nothing is sent after a stopping
// actor has called Cancel.
func (w *work) deliver(f *flight, root *actor.RootContext, self *actor.PID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, pending := w.inFlight[f]
	switch {
	case !pending && f.panicked != nil:
		root.Logger().Error("canceled background work panicked", slog.String("actor", self.Id),
			slog.Any("error", f.panicked), slog.String("stack", string(f.panicked.Stack)))
	case pending && f.message == nil && f.panicked == nil: // there is no result to send
		w.remove(f)
	case pending:
		root.Send(self, f)
	}
}

func (w *work) cancelFlight(f *flight) {
	w.mu.Lock()
	pending := w.remove(f)
	w.mu.Unlock()
	if pending {
		f.cancel()
	}
}

// Open unwraps a message sent by a Work, and returns nil if it was cancelled. Other messages are returned
// unchanged. If a background function panicked, Open panics in the actor, so that the supervisor handles the
// failure. Package supervise calls Open for every message.
func Open(e *actor.MessageEnvelope) *actor.MessageEnvelope {
	f, ok := e.Message.(*flight)
	if !ok {
		return e
	}
	f.work.mu.Lock()
	pending := f.work.remove(f)
	f.work.mu.Unlock()
	switch {
	case !pending:
		return nil
	case f.panicked != nil:
		panic(f.panicked)
	}
	return &actor.MessageEnvelope{Message: f.message}
}

// Panic holds the value and stack of a panic in a function passed to [Work.Go].
type Panic struct {
	Reason any
	Stack  []byte
}

func (p *Panic) Error() string { return fmt.Sprintf("background work panicked: %v", p.Reason) }

// Unwrap returns the reason if it is an error.
func (p *Panic) Unwrap() error {
	err, _ := p.Reason.(error)
	return err
}

// Peek unwraps message for diagnostics. Unlike Open, it has no side effects and ignores cancellation.
func Peek(message any) any {
	f, ok := message.(*flight)
	switch {
	case !ok:
		return message
	case f.panicked != nil:
		return f.panicked
	}
	return f.message
}
