package supervise

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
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

// actorCell is the supervision state of one actor. It outlives the actor's restarts, records its failures,
// and is the supervisor strategy for its children.
type actorCell struct {
	tree     *Running
	parent   *actorCell // nil for the root
	path     string
	node     Node         // the actor's declaration
	kind     *kindStats   // the metrics that it shares with similar actors
	declared bool         // false for a dynamic child, which Spawn started
	children []*actorCell // of a group, in order

	mu           sync.Mutex
	state        State
	box          *guardedMailbox
	started      bool // it has started before, so the next start is a restart
	restarts     int
	recent       []Failure // the latest first; replaced, never modified
	lastStack    string
	failures     []time.Time       // the recent failures that count against the restart limit
	suspension   *suspension       // nil unless the actor is suspended
	suspensions  int               // how often it has exceeded the restart limit since it last recovered
	healthySince time.Time         // the start of the period that counts toward recovery
	slowest      string            // the name of the message that took longest
	flights      []mailbox.Flights // the current instance's timers and background calls
	workQueue    *Queue            // nil unless the actor has called Beside
	spawnTrace   tracing.Context   // the trace that spawned the actor; cleared once it has started
}

// failOnPurpose is the message with which [Running.Fail] injects a panic.
type failOnPurpose struct{}

var errInjected = errors.New("failure injected on request")

func (r *Running) newCell(parent *actorCell, path string, n Node, declared bool) *actorCell {
	cell := &actorCell{tree: r, parent: parent, path: path, node: n, declared: declared, state: Starting}
	r.mu.Lock()
	cell.kind = r.kindOf(path, declared)
	if declared && r.missing >= 0 { // the tree is not ready yet, and must also wait for this actor
		r.missing++
	}
	r.mu.Unlock()
	for _, c := range n.Children {
		cell.children = append(cell.children, r.newCell(cell, path+"/"+c.Name, c, declared))
	}
	return cell
}

// props returns the protoactor configuration for the cell's actor.
func (r *Running) props(cell *actorCell) *actor.Props {
	opts := []actor.PropsOption{
		actor.WithSupervisor(cell),
		actor.WithReceiverMiddleware(cell.receive),
		actor.WithMailbox(cell.newMailbox),
		actor.WithContextDecorator(func(next actor.ContextDecoratorFunc) actor.ContextDecoratorFunc {
			return func(ctx actor.Context) actor.Context { return next(tracingContext{ctx, cell, cell.meter()}) }
		}),
		// Runs after the name is registered and before the first message.
		actor.WithOnInit(func(actor.Context) { r.register(cell) }),
	}
	if r.options.Dispatcher != nil {
		opts = append(opts, actor.WithDispatcher(r.options.Dispatcher))
	}
	return actor.PropsFromProducer(cell.produce, opts...)
}

// produce creates a new instance of the actor. A panic in the producer would fail the parent, so it is
// caught and raised again when the new actor starts.
func (cell *actorCell) produce() (a actor.Actor) {
	cell.mu.Lock()
	cell.flights, cell.workQueue = nil, nil
	cell.mu.Unlock()
	if cell.node.New == nil {
		return group{cell}
	}
	defer func() {
		if r := recover(); r != nil {
			a = failedProducer{&mailbox.Panic{Reason: r, Stack: debug.Stack()}}
		}
	}()
	a = cell.node.New()
	if a == nil {
		panic(fmt.Errorf("%s: its producer returned nil", cell.path))
	}
	return a
}

type failedProducer struct{ reason *mailbox.Panic }

func (s failedProducer) Receive(ctx actor.Context) {
	if _, ok := ctx.Message().(*actor.Started); ok {
		panic(s.reason)
	}
}

func (cell *actorCell) newMailbox() actor.Mailbox {
	b := &guardedMailbox{Mailbox: cell.tree.options.Mailbox()}
	b.meter.cell, b.meter.box = cell, b
	cell.mu.Lock()
	cell.box = b
	cell.mu.Unlock()
	return b
}

// meter returns the meter of the current mailbox.
func (cell *actorCell) meter() *meter {
	cell.mu.Lock()
	defer cell.mu.Unlock()
	if cell.box == nil { // the actor has stopped, so the measurements are discarded
		return &meter{cell: cell}
	}
	return &cell.box.meter
}

// guardedMailbox wraps a mailbox to prevent three races in protoactor.
//
// It drops a Restart that follows a Stop, which would revive the actor without supervision.
//
// It suspends user messages on Stop and Restart. While waiting for its children to terminate, the actor
// could otherwise spawn a child that is never stopped, and wait forever.
//
// It buffers messages until Started, because a PID is published before its handlers are registered, and
// sending to it in between would panic.
type guardedMailbox struct {
	actor.Mailbox
	meter   meter
	started atomic.Bool

	mu       sync.Mutex
	stopping bool
	early    []func() // posts that wait for Started
}

// PostUserMessage implements [actor.Mailbox].
func (b *guardedMailbox) PostUserMessage(message any) {
	e := newTimedEnvelope(message, b.meter.cell.tree.clock())
	if b.UserMessageCount() == 0 {
		b.meter.nonEmptySince.Store(int64(e.enqueuedAt))
	}
	if !b.started.Load() && b.deferUntilStarted(func() { b.Mailbox.PostUserMessage(e) }) {
		return
	}
	b.Mailbox.PostUserMessage(e)
}

// RegisterHandlers implements [actor.Mailbox].
func (b *guardedMailbox) RegisterHandlers(invoker actor.MessageInvoker, d actor.Dispatcher) {
	b.meter.MessageInvoker = invoker
	b.Mailbox.RegisterHandlers(&b.meter, d)
}

// PostSystemMessage implements [actor.Mailbox].
func (b *guardedMailbox) PostSystemMessage(message any) {
	if _, first := message.(*actor.Started); first {
		b.Mailbox.PostSystemMessage(message)
		b.flushEarly()
		return
	}
	if !b.started.Load() && b.deferUntilStarted(func() { b.postSystem(message) }) {
		return
	}
	b.postSystem(message)
}

// flushEarly posts the buffered messages in order, and then ends buffering.
func (b *guardedMailbox) flushEarly() {
	for {
		b.mu.Lock()
		early := b.early
		b.early = nil
		b.started.Store(len(early) == 0)
		b.mu.Unlock()
		if len(early) == 0 {
			return
		}
		for _, post := range early {
			post()
		}
	}
}

// deferUntilStarted buffers post and returns true, unless buffering has ended.
func (b *guardedMailbox) deferUntilStarted(post func()) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.started.Load() {
		return false
	}
	b.early = append(b.early, post)
	return true
}

func (b *guardedMailbox) postSystem(message any) {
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
		b.Mailbox.PostSystemMessage(&actor.SuspendMailbox{}) // until the restart is complete
	}
	b.Mailbox.PostSystemMessage(message)
}

// receive is the middleware for every message. It tracks the lifecycle, records panics and serves `troupe why`.
func (cell *actorCell) receive(next actor.ReceiverFunc) actor.ReceiverFunc {
	return func(ctx actor.ReceiverContext, e *actor.MessageEnvelope) {
		original := e.Message
		defer func() {
			reason := recover()
			if reason != nil {
				cell.recordPanic(reason, mailbox.Peek(original))
			}
			if _, last := original.(*actor.Stopped); last {
				cell.markStopped()
			}
			// Swallow the panic of an actor that is shutting down. It would revive the actor (Stopping) or leave its
			// parent waiting forever (Stopped).
			if reason != nil && cell.state == Failed {
				panic(reason)
			}
		}()
		cell.trackLifecycle(original)
		if _, ok := original.(*actor.Terminated); ok && cell.state != Active {
			return // a failed or stopping instance must not replace its children
		}
		e = mailbox.Open(e)
		if e == nil {
			return // a canceled timer or background call
		}
		background := context.Background()
		if log := cell.tree.options.Log; log.Enabled(background, slog.LevelDebug) {
			log.LogAttrs(background, slog.LevelDebug, "message",
				slog.String("actor", cell.path), slog.String("type", mailbox.Name(e.Message)))
		}
		switch m := e.Message.(type) {
		case failOnPurpose:
			panic(errInjected)
		case why.Question:
			why.Answer(ctx, e.Sender, m)
			return
		}
		next(ctx, e)
	}
}

// trackLifecycle updates the state from protoactor's lifecycle messages. Only the actor's own mailbox writes
// cell.state, so code that runs there reads it without the lock.
func (cell *actorCell) trackLifecycle(message any) {
	switch message.(type) {
	case actor.SystemMessage, actor.AutoReceiveMessage:
	default:
		return // ordinary messages do not take the lock
	}
	cell.mu.Lock()
	defer cell.mu.Unlock()
	switch message.(type) {
	case *actor.Started:
		cell.suspension = nil
		if cell.started {
			cell.restarts++
			cell.kind.restarts.Add(1)
		}
		cell.started = true
		cell.state = Active
	case *actor.Restarting:
		cell.state = Restarting
	case *actor.Stopping:
		cell.state = Stopping
	}
}

// recordPanic stores a failure in the actor's status, and logs it unless it came from RetryAfter.
func (cell *actorCell) recordPanic(reason, message any) {
	stack := trimStack(debug.Stack())
	var background *mailbox.Panic
	if err, ok := reason.(error); ok && errors.As(err, &background) {
		stack = trimStack(background.Stack)
	}
	_, expected := reason.(retryError)
	if expected {
		stack = ""
	}
	cell.mu.Lock()
	if cell.state == Active {
		cell.state = Failed
	}
	cell.recordFailure(reason, message, stack)
	cell.mu.Unlock()
	if expected {
		return
	}
	cell.tree.options.Log.Warn("actor failed", slog.String("actor", cell.path), slog.Any("error", reason),
		slog.String("message", mailbox.Name(message)), slog.String("stack", stack))
	if cell.tree.options.Failed != nil {
		cell.tree.options.Failed(cell.status())
	}
}

// trimStack keeps the frames between the panic and protoactor. The others are always the same.
func trimStack(stack []byte) string {
	s := string(stack)
	if _, after, ok := strings.Cut(s, "\npanic("); ok {
		_, s, _ = strings.Cut(after, "\n") // the call of panic
		_, s, _ = strings.Cut(s, "\n")     // and its source location
	}
	s, _, _ = strings.Cut(s, "\ngithub.com/asynkron/protoactor-go/actor.")
	return s
}

// markStopped releases a stopped actor's state. For the root, it also unregisters the tree.
func (cell *actorCell) markStopped() {
	cell.mu.Lock()
	cell.state = Stopped
	cell.box = nil
	cell.failures = nil
	cell.suspension = nil
	cell.flights = nil
	cell.workQueue = nil
	cell.mu.Unlock()
	r := cell.tree
	if !cell.declared {
		r.mu.Lock()
		if r.cells[cell.path] == cell {
			delete(r.cells, cell.path)
		}
		r.mu.Unlock()
	}
	if cell.path == r.name {
		treesOf(r.system).remove(r)
		close(r.done)
	}
}

// HandleFailure implements [actor.SupervisorStrategy]. It restarts or suspends a failed child, or escalates.
func (cell *actorCell) HandleFailure(system *actor.ActorSystem, s actor.Supervisor, child *actor.PID, _ *actor.RestartStatistics, reason, message any) {
	if cell.state != Active {
		return // the supervisor is about to restart or stop, which stops its children
	}
	cell.tree.mu.Lock()
	failed := cell.tree.cells[child.Id]
	cell.tree.mu.Unlock()
	if failed == nil {
		if _, alive := system.ProcessRegistry.GetLocal(child.Id); !alive {
			return // it was stopped meanwhile
		}
		cell.escalate(s, fmt.Errorf("%s was not started by supervise.Spawn, so nothing restarts it: %w", child.Id, asError(reason)), message)
		return
	}
	if retry, ok := reason.(retryError); ok {
		failed.suspend(retry.delay, func() { s.RestartChildren(child) })
		return
	}
	if !failed.allowRestart(cell.node.Budget) {
		if cell.suspendsChildren() {
			cell.suspendChild(s, failed, child, reason)
			return
		}
		cell.escalate(s, fmt.Errorf("%s exceeded its restart limit of %s: %w", failed.path, cell.node.Budget, asError(reason)), message)
		return
	}
	s.RestartChildren(child)
	if cell.node.Strategy == RestForOne {
		laterSiblings := cell.children[slices.Index(cell.children, failed)+1:]
		for _, sibling := range laterSiblings {
			s.RestartChildren(system.NewLocalPID(sibling.path))
		}
	}
}

// escalate fails the supervisor because of a child's failure.
func (cell *actorCell) escalate(s actor.Supervisor, reason error, message any) {
	cell.mu.Lock()
	cell.state = Failed
	cell.recordFailure(reason, message, "")
	cell.mu.Unlock()
	cell.tree.options.Log.Error("escalating failure to the parent supervisor", slog.String("actor", cell.path), slog.Any("error", reason))
	s.EscalateFailure(reason, message)
}

func (cell *actorCell) status() Status {
	state, waiting, oldest := cell.backlog()
	supervision := cell.supervision()
	cell.mu.Lock()
	defer cell.mu.Unlock()
	s := Status{
		Path: cell.path, Kind: cell.kind.path, Why: cell.node.Why, State: state, Mailbox: waiting, Oldest: oldest, Restarts: cell.restarts,
		LastStack: cell.lastStack, RecentFailures: cell.recent, Supervision: supervision,
		SlowestMessage: cell.slowest,
	}
	if len(cell.recent) > 0 {
		last := cell.recent[0]
		s.LastFailure = last.Reason
		s.LastMessage = last.Message
		s.LastFailureAt = last.At
	}
	if cell.suspension != nil {
		s.RetryAt = cell.suspension.until
	}
	if cell.box == nil {
		return s
	}
	m := &cell.box.meter
	s.Handled = m.handled.Load()
	s.Busy = time.Duration(m.busy.Load())
	s.Slowest = time.Duration(m.slowest.Load())
	if h := m.handling.Load(); h != nil {
		s.Handling = h.name
		s.HandlingFor = max(0, cell.tree.clock()-time.Duration(m.handlingSince.Load()))
	}
	cell.workQueue.addTo(&s)
	for _, f := range cell.flights {
		s.Pending = append(s.Pending, f.Pending()...)
	}
	return s
}

// group is the actor of a Group.
type group struct{ cell *actorCell }

// Receive implements [actor.Actor].
func (g group) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		for _, c := range g.cell.children {
			g.spawn(ctx, c)
		}
	case addChild:
		g.add(ctx, m)
	case *actor.Terminated:
		if g.cell.state == Active {
			panic(fmt.Errorf("%s stopped unexpectedly", m.Who.Id))
		}
	}
}
