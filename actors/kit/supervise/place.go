package supervise

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// place is where one actor stands in a running tree, over all its restarts.
type place struct {
	tree     *Running
	path     string
	node     Node
	kind     *kind
	declared bool     // in the tree that was started, not made at run time
	children []*place // of a group, in order

	mu       sync.Mutex
	state    State
	box      *box
	started  bool
	restarts int
	failure  string
	message  string
	stack    string
	failedAt time.Time
	failures []time.Time // that its supervisor counts against its budget
	again    func()      // restarts it, while it is parked
	retryAt  time.Time   // and when that is done at the latest
	slowest  reflect.Type
	flights  []mailbox.Flights // what its present instance waits for
	beside   *Queue            // what waits for it beside its mailbox; nil: it has no such queue
	born     tracing.Context   // what had it made, until it has started
}

// failOnPurpose is what Fail sends.
type failOnPurpose struct{}

var errOnPurpose = errors.New("failure injected on request")

func (r *Running) place(path string, n Node, declared bool) *place {
	p := &place{tree: r, path: path, node: n, declared: declared, state: Starting}
	r.mu.Lock()
	p.kind = r.kindOf(path, declared)
	if declared && r.missing >= 0 {
		r.missing++
	}
	r.mu.Unlock()
	for _, c := range n.Children {
		p.children = append(p.children, r.place(path+"/"+c.Name, c, declared))
	}
	return p
}

// props is how the library makes the actor at p.
func (r *Running) props(p *place) *actor.Props {
	opts := []actor.PropsOption{
		actor.WithSupervisor(p),
		actor.WithReceiverMiddleware(p.receive),
		actor.WithMailbox(p.mailbox),
		actor.WithContextDecorator(func(next actor.ContextDecoratorFunc) actor.ContextDecoratorFunc {
			return func(ctx actor.Context) actor.Context { return next(watched{ctx, p, p.meter()}) }
		}),
		// The name is taken and nothing has run yet.
		actor.WithOnInit(func(actor.Context) { r.appear(p) }),
	}
	if r.options.Dispatcher != nil {
		opts = append(opts, actor.WithDispatcher(r.options.Dispatcher))
	}
	return actor.PropsFromProducer(p.produce, opts...)
}

// produce makes the next instance. A producer that panics would take its
// spawner down with it, so its panic becomes the new actor's own.
func (p *place) produce() (a actor.Actor) {
	p.mu.Lock()
	p.flights, p.beside = nil, nil
	p.mu.Unlock()
	if p.node.New == nil {
		return group{p}
	}
	defer func() {
		if r := recover(); r != nil {
			a = stillborn{&mailbox.Panic{Reason: r, Stack: debug.Stack()}}
		}
	}()
	if a = p.node.New(); a == nil {
		panic(fmt.Errorf("%s: its producer returned nil", p.path))
	}
	return a
}

type stillborn struct{ reason *mailbox.Panic }

func (s stillborn) Receive(ctx actor.Context) {
	if _, ok := ctx.Message().(*actor.Started); ok {
		panic(s.reason)
	}
}

// mailbox makes the actor's mailbox.
func (p *place) mailbox() actor.Mailbox {
	b := &box{Mailbox: p.tree.options.Mailbox()}
	b.meter.place, b.meter.box = p, b
	p.mu.Lock()
	p.box = b
	p.mu.Unlock()
	return b
}

// meter is that of the mailbox that the place has now.
func (p *place) meter() *meter {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.box == nil { // the actor has left: nobody asks any more
		return &meter{place: p}
	}
	return &p.box.meter
}

// box lets no restart follow a stop: the library would bring the stopped actor
// back to life, in nobody's sight. And it lets no message follow either of
// them: while the actor waits for its children to end it could make another
// one, which nobody would stop, and wait for it for ever.
//
// The library makes an address known before there is who handles what is sent
// to it, and panics in the sender then: such messages wait until the actor has
// been told to start.
type box struct {
	actor.Mailbox
	meter meter
	begun atomic.Bool

	mu       sync.Mutex
	stopping bool
	early    []func() // what waits
}

// PostUserMessage implements [actor.Mailbox].
func (b *box) PostUserMessage(message any) {
	p := post(message, b.meter.place.tree.clock())
	if b.UserMessageCount() == 0 {
		b.meter.filled.Store(int64(p.at))
	}
	if !b.begun.Load() && b.waits(func() { b.Mailbox.PostUserMessage(p) }) {
		return
	}
	b.Mailbox.PostUserMessage(p)
}

// RegisterHandlers implements [actor.Mailbox].
func (b *box) RegisterHandlers(invoker actor.MessageInvoker, d actor.Dispatcher) {
	b.meter.MessageInvoker = invoker
	b.Mailbox.RegisterHandlers(&b.meter, d)
}

// PostSystemMessage implements [actor.Mailbox].
func (b *box) PostSystemMessage(message any) {
	if _, first := message.(*actor.Started); first {
		b.Mailbox.PostSystemMessage(message)
		b.begin()
		return
	}
	if b.begun.Load() || !b.waits(func() { b.post(message) }) {
		b.post(message)
	}
}

// begin lets in what waited, in its order.
func (b *box) begin() {
	for {
		b.mu.Lock()
		early := b.early
		b.early = nil
		b.begun.Store(len(early) == 0)
		b.mu.Unlock()
		if len(early) == 0 {
			return
		}
		for _, post := range early {
			post()
		}
	}
}

// waits keeps a message for later, if the actor has not been told to start.
func (b *box) waits(post func()) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.begun.Load() {
		return false
	}
	b.early = append(b.early, post)
	return true
}

func (b *box) post(message any) {
	switch message.(type) {
	case *actor.Stop:
		b.mu.Lock()
		defer b.mu.Unlock()
		b.stopping = true
		b.Mailbox.PostSystemMessage(&actor.SuspendMailbox{})
	case *actor.Restart:
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.stopping {
			return
		}
		b.Mailbox.PostSystemMessage(&actor.SuspendMailbox{}) // until it has started again
	}
	b.Mailbox.PostSystemMessage(message)
}

// receive stands before every message of the actor.
func (p *place) receive(next actor.ReceiverFunc) actor.ReceiverFunc {
	return func(ctx actor.ReceiverContext, e *actor.MessageEnvelope) {
		original := e.Message
		defer func() {
			reason := recover()
			if reason != nil {
				p.fail(reason, original)
			}
			if _, last := original.(*actor.Stopped); last {
				p.leave()
			}
			// On its way out already, a failure would bring it back (Stopping)
			// or leave its parent waiting for ever (Stopped).
			if reason != nil && p.state == Failed {
				panic(reason)
			}
		}()
		p.enter(original)
		if _, ok := original.(*actor.Terminated); ok && p.state != Active {
			return // this instance is broken, or on its way out: it must not make a child anew
		}
		if e = mailbox.Open(e); e == nil {
			return
		}
		background := context.Background()
		if log := p.tree.options.Log; log.Enabled(background, slog.LevelDebug) {
			log.LogAttrs(background, slog.LevelDebug, "message",
				slog.String("actor", p.path), slog.String("type", fmt.Sprintf("%T", e.Message)))
		}
		switch m := e.Message.(type) {
		case failOnPurpose:
			panic(errOnPurpose)
		case why.Question:
			why.Answer(ctx, e.Sender, m)
			return
		}
		next(ctx, e)
	}
}

// enter notes what a message of the library says about the actor. Only the
// actor's own mailbox writes state, so there it is read without the lock.
func (p *place) enter(message any) {
	if _, ours := message.(actor.SystemMessage); !ours {
		if _, ours = message.(actor.AutoReceiveMessage); !ours {
			return
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch message.(type) {
	case *actor.Started:
		p.again = nil
		if p.started {
			p.restarts++
			p.kind.restarts.Add(1)
		}
		p.started = true
		p.state = Active
	case *actor.Restarting:
		p.state = Restarting
	case *actor.Stopping:
		p.state = Stopping
	}
}

// fail notes a panic of the actor.
func (p *place) fail(reason, message any) {
	stack := brief(debug.Stack())
	var elsewhere *mailbox.Panic
	if err, ok := reason.(error); ok && errors.As(err, &elsewhere) {
		stack = brief(elsewhere.Stack)
	}
	_, expected := reason.(retryError)
	if expected {
		stack = ""
	}
	p.mu.Lock()
	if p.state == Active {
		p.state = Failed
	}
	p.kind.failures.Add(1)
	p.failure, p.message, p.stack = fmt.Sprint(reason), fmt.Sprintf("%T", message), stack
	p.failedAt = p.tree.options.Now()
	p.mu.Unlock()
	if expected {
		return
	}
	p.tree.options.Log.Warn("actor failed", slog.String("actor", p.path), slog.Any("error", reason),
		slog.String("message", fmt.Sprintf("%T", message)), slog.String("stack", stack))
	if p.tree.options.Failed != nil {
		p.tree.options.Failed(p.status())
	}
}

// brief is a stack from the panic down to where the library comes in: the rest
// is the same every time.
func brief(stack []byte) string {
	s := string(stack)
	if _, after, ok := strings.Cut(s, "\npanic("); ok {
		_, s, _ = strings.Cut(after, "\n") // the call of panic
		_, s, _ = strings.Cut(s, "\n")     // and where that stands
	}
	s, _, _ = strings.Cut(s, "\ngithub.com/asynkron/protoactor-go/actor.")
	return s
}

// leave is the end of the actor.
func (p *place) leave() {
	p.mu.Lock()
	p.state, p.box, p.failures, p.again, p.flights, p.beside = Stopped, nil, nil, nil, nil, nil
	p.mu.Unlock()
	r := p.tree
	if !p.declared {
		r.mu.Lock()
		if r.places[p.path] == p {
			delete(r.places, p.path)
		}
		r.mu.Unlock()
	}
	if p.path == r.name {
		of(r.system).remove(r)
		close(r.done)
	}
}

// HandleFailure implements [actor.SupervisorStrategy] for the children of p.
func (p *place) HandleFailure(system *actor.ActorSystem, s actor.Supervisor, child *actor.PID, _ *actor.RestartStatistics, reason, message any) {
	if p.state != Active {
		return // p is about to be restarted or stopped, and its children with it
	}
	p.tree.mu.Lock()
	c := p.tree.places[child.Id]
	p.tree.mu.Unlock()
	if c == nil {
		if _, alive := system.ProcessRegistry.GetLocal(child.Id); !alive {
			return // it was stopped meanwhile
		}
		p.escalate(s, fmt.Errorf("%s was not started by supervise.Spawn, so nothing restarts it: %w", child.Id, asError(reason)), message)
		return
	}
	if retry, ok := reason.(retryError); ok {
		c.suspend(retry.delay, func() { s.RestartChildren(child) })
		return
	}
	if !c.afford(p.node.Budget) {
		if p.declared && p.node.family {
			c.park(p.node.Budget, func() { s.RestartChildren(child) }, reason)
			return
		}
		p.escalate(s, fmt.Errorf("%s exceeded its restart limit of %s: %w", c.path, p.node.Budget, asError(reason)), message)
		return
	}
	s.RestartChildren(child)
	if p.node.Strategy == RestForOne {
		for _, after := range p.children[slices.Index(p.children, c)+1:] {
			s.RestartChildren(system.NewLocalPID(after.path))
		}
	}
}

// escalate makes what failed below p the failure of p.
func (p *place) escalate(s actor.Supervisor, reason error, message any) {
	p.mu.Lock()
	p.state = Failed
	p.failure, p.message, p.stack = reason.Error(), fmt.Sprintf("%T", message), ""
	p.failedAt = p.tree.options.Now()
	p.mu.Unlock()
	p.tree.options.Log.Error("escalating failure to the parent supervisor", slog.String("actor", p.path), slog.Any("error", reason))
	s.EscalateFailure(reason, message)
}

// park leaves p as it failed until its budget has room again. It is one of
// many of its kind, each for an object of its own: what is wrong with one
// object is no reason to take the others down, and a family made anew would
// meet that object again.
func (p *place) park(b Budget, again func(), reason any) {
	p.suspend(b.Within, again)
	p.tree.options.Log.Error("actor exceeded its restart limit and is suspended until a later retry; troupe actors restart retries it immediately",
		slog.String("actor", p.path), slog.Any("error", reason), slog.String("budget", b.String()), slog.Duration("again", b.Within))
}

// retry restarts p if it is parked.
func (p *place) retry() (parked bool) {
	p.mu.Lock()
	again := p.again
	p.again = nil
	p.mu.Unlock()
	if again != nil {
		again()
	}
	return again != nil
}

// afford takes one restart of p out of its supervisor's budget, if there is one left.
func (p *place) afford(b Budget) bool {
	now := p.tree.options.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failures = slices.DeleteFunc(p.failures, func(t time.Time) bool { return now.Sub(t) >= b.Within })
	if len(p.failures) >= b.Restarts {
		return false
	}
	p.failures = append(p.failures, now)
	return true
}

func (p *place) status() Status {
	state, waiting, oldest := p.queue()
	p.mu.Lock()
	defer p.mu.Unlock()
	s := Status{
		Path: p.path, Kind: p.kind.path, Why: p.node.Why, State: state, Mailbox: waiting, Oldest: oldest, Restarts: p.restarts,
		LastFailure: p.failure, LastMessage: p.message, LastStack: p.stack, LastFailureAt: p.failedAt,
		SlowestMessage: nameOf(p.slowest),
	}
	if p.again != nil {
		s.RetryAt = p.retryAt
	}
	if p.box == nil {
		return s
	}
	m := &p.box.meter
	s.Handled, s.Busy, s.Slowest = m.handled.Load(), time.Duration(m.busy.Load()), time.Duration(m.slowest.Load())
	if h := m.handling.Load(); h != nil {
		s.Handling, s.HandlingFor = nameOf(h.of), max(0, p.tree.clock()-time.Duration(m.since.Load()))
	}
	p.beside.add(&s)
	for _, f := range p.flights {
		s.Pending = append(s.Pending, f.Pending()...)
	}
	return s
}

// group is the actor of a Group.
type group struct{ place *place }

// Receive implements [actor.Actor].
func (g group) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		for _, c := range g.place.children {
			g.spawn(ctx, c)
		}
	case addChild:
		g.add(ctx, m)
	case *actor.Terminated:
		if g.place.state == Active {
			panic(fmt.Errorf("%s stopped unexpectedly", m.Who.Id))
		}
	}
}
