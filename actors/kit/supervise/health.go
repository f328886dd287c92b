package supervise

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// Bounds are the upper bounds of a Histogram's buckets. The last bucket is unbounded.
var Bounds = [...]time.Duration{
	10 * time.Microsecond, 100 * time.Microsecond, time.Millisecond, 10 * time.Millisecond,
	100 * time.Millisecond, time.Second, 10 * time.Second,
}

// Histogram is a distribution of durations.
type Histogram struct {
	Counts [len(Bounds) + 1]uint64 // per bucket, not cumulative
	Sum    time.Duration
}

// histogram is a Histogram that is safe for concurrent updates.
type histogram struct {
	counts [len(Bounds) + 1]atomic.Uint64
	sum    atomic.Int64
}

func (h *histogram) add(d time.Duration) {
	i := 0
	for i < len(Bounds) && d > Bounds[i] {
		i++
	}
	h.counts[i].Add(1)
	h.sum.Add(int64(d))
}

func (h *histogram) read() (out Histogram) {
	for i := range h.counts {
		out.Counts[i] = h.counts[i].Load()
	}
	out.Sum = time.Duration(h.sum.Load())
	return out
}

// Kind holds the metrics of one declared actor, or of all dynamic children of one kind of parent. The
// counters include actors that have since stopped.
type Kind struct {
	Path     string // with * for dynamic names, as in control/controllers/pods/*
	Actors   map[State]int
	Mailbox  int           // the total number of queued messages
	Oldest   time.Duration // the age of the oldest queued message
	Failures int           // panics and escalations
	Restarts int
	Waited   Histogram // time spent in the mailbox
	Handled  Histogram
	Messages []MessageKind // by type

	OldestCall   time.Duration // the age of the oldest background call that is not a stream
	OverdueCalls int
}

// MessageKind holds the count and total handling time of one message type.
type MessageKind struct {
	Type    string
	Handled uint64
	Busy    time.Duration
}

// kindStats holds the live counters behind a Kind.
type kindStats struct {
	path               string
	failures, restarts atomic.Int64
	waited, handled    histogram
	messages           sync.Map // from a reflect.Type, or a continuation's name, to *messageStats
}

// messageStats holds the live counters behind a MessageKind.
type messageStats struct {
	name    string
	handled atomic.Uint64
	busy    atomic.Int64
}

func (k *kindStats) statsFor(message any) *messageStats {
	var key any = reflect.TypeOf(message)
	if c, ok := message.(*mailbox.Continuation); ok {
		key = c.Name
	}
	if m, ok := k.messages.Load(key); ok {
		return m.(*messageStats)
	}
	m, _ := k.messages.LoadOrStore(key, &messageStats{name: messageName(message)})
	return m.(*messageStats)
}

// kindOf returns the counters for the actor at path. r.mu must be held.
func (r *Running) kindOf(path string, declared bool) *kindStats {
	name := path
	if !declared {
		parent := path[:strings.LastIndexByte(path, '/')]
		name = parent + "/*"
		if cell := r.cells[parent]; cell != nil {
			name = cell.kind.path + "/*"
		}
	}
	k := r.kinds[name]
	if k == nil {
		k = &kindStats{path: name}
		r.kinds[name] = k
	}
	return k
}

// Kinds returns the metrics of each kind of actor, sorted by path.
func (r *Running) Kinds() []Kind {
	r.mu.Lock()
	all := make(map[*kindStats]*Kind, len(r.kinds))
	for _, k := range r.kinds {
		all[k] = &Kind{Path: k.path, Actors: map[State]int{}}
	}
	cells := slices.Collect(maps.Values(r.cells))
	r.mu.Unlock()
	for _, cell := range cells {
		k := all[cell.kind]
		state, waiting, oldest := cell.backlog()
		k.Actors[state]++
		k.Mailbox += waiting
		k.Oldest = max(k.Oldest, oldest)
	}
	out := make([]Kind, 0, len(all))
	calls := r.ledger.Calls()
	for k, sum := range all {
		sum.addCalls(calls)
		sum.Failures, sum.Restarts = int(k.failures.Load()), int(k.restarts.Load())
		sum.Waited, sum.Handled = k.waited.read(), k.handled.read()
		k.messages.Range(func(_, v any) bool {
			m := v.(*messageStats)
			sum.Messages = append(sum.Messages, MessageKind{Type: m.name, Handled: m.handled.Load(), Busy: time.Duration(m.busy.Load())})
			return true
		})
		slices.SortFunc(sum.Messages, func(a, b MessageKind) int { return strings.Compare(a.Type, b.Type) })
		out = append(out, *sum)
	}
	slices.SortFunc(out, func(a, b Kind) int { return strings.Compare(a.Path, b.Path) })
	return out
}

func messageName(message any) string { return strings.TrimPrefix(mailbox.Name(message), "*") }

// timedEnvelope is a queued message with its arrival time. It costs no extra allocation, because protoactor
// would otherwise allocate an envelope itself.
type timedEnvelope struct {
	actor.MessageEnvelope
	enqueuedAt time.Duration
}

func newTimedEnvelope(message any, at time.Duration) *timedEnvelope {
	if e, ok := message.(*actor.MessageEnvelope); ok {
		return &timedEnvelope{*e, at}
	}
	return &timedEnvelope{actor.MessageEnvelope{Message: message}, at}
}

// meter wraps protoactor's message invoker to time and trace each message. Only the actor's mailbox calls
// it, so only the fields that other goroutines use are atomic. Times are from Running.clock.
type meter struct {
	actor.MessageInvoker
	cell       *actorCell
	box        *guardedMailbox
	span       messageSpan
	startedAt  time.Duration // when handling of the current message began
	backToBack bool          // the next message was already queued, so startedAt needs no new clock reading

	handling       atomic.Pointer[messageStats] // nil while idle
	handlingSince  atomic.Int64                 // a copy of startedAt
	systemMessages atomic.Uint64                // incremented before and after each, so it is odd during one
	lastEnqueuedAt atomic.Int64                 // the arrival time of the last dequeued message
	nonEmptySince  atomic.Int64                 // when a message last arrived in an empty mailbox
	handled        atomic.Uint64
	busy           atomic.Int64
	slowest        atomic.Int64 // the longest handling time; actorCell.slowest has the message's name
}

// Self forwards to the wrapped invoker, because mailboxes use it to identify their actor.
func (m *meter) Self() *actor.PID { return m.MessageInvoker.(interface{ Self() *actor.PID }).Self() }

// InvokeUserMessage implements [actor.MessageInvoker].
func (m *meter) InvokeUserMessage(message any) {
	e := message.(*timedEnvelope)
	if !m.backToBack {
		m.startedAt = m.cell.tree.clock()
	}
	m.lastEnqueuedAt.Store(int64(e.enqueuedAt))
	m.handlingSince.Store(int64(m.startedAt))
	stats := m.cell.kind.statsFor(mailbox.Peek(e.Message))
	m.handling.Store(stats)
	m.cell.kind.waited.add(max(0, m.startedAt-e.enqueuedAt))
	m.startSpan(traceOf(&e.MessageEnvelope), stats.name, e.enqueuedAt, m.startedAt)
	m.MessageInvoker.InvokeUserMessage(&e.MessageEnvelope)
	m.recordHandled()
}

// InvokeSystemMessage implements [actor.MessageInvoker]. An actor's first start joins the trace that spawned it.
func (m *meter) InvokeSystemMessage(message any) {
	m.systemMessages.Add(1)
	defer m.systemMessages.Add(1)
	if _, first := message.(*actor.Started); first && m.cell.spawnTrace.Traced() {
		now := m.cell.tree.clock()
		m.startSpan(m.cell.spawnTrace, messageName(message), now, now)
		m.cell.spawnTrace = tracing.Context{}
	}
	m.MessageInvoker.InvokeSystemMessage(message)
	m.endSpan()
	m.backToBack = false // do not charge this time to the next message
}

// EscalateFailure implements [actor.MessageInvoker].
func (m *meter) EscalateFailure(reason, message any) {
	if e, ok := message.(*timedEnvelope); ok {
		message = e.Message
	}
	m.recordHandled()
	m.backToBack = false // do not charge the restart to the next message
	m.MessageInvoker.EscalateFailure(reason, message)
}

// recordHandled ends the current message's span and records its duration.
func (m *meter) recordHandled() {
	m.endSpan()
	stats := m.handling.Load()
	if stats == nil {
		return // a system message
	}
	now := m.cell.tree.clock()
	took := now - m.startedAt
	m.startedAt = now
	m.backToBack = m.box.UserMessageCount() > 0
	m.handling.Store(nil)
	m.handled.Store(m.handled.Load() + 1) // safe without Add, because there is only one writer
	m.busy.Store(m.busy.Load() + int64(took))
	stats.handled.Add(1)
	stats.busy.Add(int64(took))
	m.cell.kind.handled.add(took)
	if int64(took) > m.slowest.Load() {
		m.cell.mu.Lock()
		m.slowest.Store(int64(took))
		m.cell.slowest = stats.name
		m.cell.mu.Unlock()
	}
}

// backlog returns the actor's state, the number of queued messages and work items, and the age of the oldest.
func (cell *actorCell) backlog() (state State, waiting int, oldest time.Duration) {
	cell.mu.Lock()
	defer cell.mu.Unlock()
	if cell.box == nil {
		return cell.state, 0, 0
	}
	waiting = cell.box.UserMessageCount()
	if waiting > 0 {
		m := &cell.box.meter
		// An upper bound: the oldest message arrived after the last dequeued one, and not before the mailbox became
		// non-empty. In a busy mailbox the bound is close.
		earliestArrival := time.Duration(max(m.lastEnqueuedAt.Load(), m.nonEmptySince.Load()))
		oldest = max(0, cell.tree.clock()-earliestArrival)
	}
	more, longest := cell.workQueue.backlog()
	return cell.state, waiting + more, max(oldest, longest)
}
