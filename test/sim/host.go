package sim

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"github.com/asynkron/protoactor-go/eventstream"
	"github.com/asynkron/protoactor-go/extensions"
	cmap "github.com/orcaman/concurrent-map"
	"google.golang.org/protobuf/proto"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/cluster/envelope"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

// Host is a simulated machine whose agent can crash and restart. Fakes must hold the state that outlives the
// agent, such as files and containers.
type Host struct {
	Name   string
	System *actor.ActorSystem                 // of the running agent; Boot replaces it
	Failed func(supervise.Status)             // nil, or called when an actor panics
	Lost   func(event *actor.DeadLetterEvent) // nil, or called for each dead letter
	Log    *slog.Logger                       // for the supervision trees; may be nil
	Clock  Clock                              // the skew relative to the world's clock
	Who    pki.Identity                       // the identity that peers see in its certificate

	world *World
	life  *life

	beforeMessage func(*stepMailbox)     // nil, or called before an actor takes the next message from its mailbox
	discards      func(path string) bool // nil, or selects actors that receive no messages
	afterCall     func()                 // nil, or called when a background call returns
	urgent        bool                   // messages are posted to the front of their mailboxes
}

// Clock is how a host's clock differs from the world's.
type Clock struct {
	Ahead time.Duration // the initial offset
	Fast  float64       // the drift: 0.01 gains 36 s per hour

	// Steppable gives its readings a monotonic part, which [Host.StepClock] needs. Set it before the agent starts.
	Steppable bool
	stepped   time.Duration
}

// life is one agent process, from its start to its crash.
type life struct {
	ended    bool
	frozen   time.Duration // the process is paused until then
	deferred uint32        // counts the events that pauses have deferred
	crashIn  int           // steps until the injected crash; 0: none is scheduled
	crash    func()        // performs that crash
}

// crashIfDue counts down one step. At zero it crashes the process and returns true, and the step must not run.
func (l *life) crashIfDue() bool {
	if l.crashIn == 0 {
		return false
	}
	if l.crashIn--; l.crashIn == 0 {
		l.crash()
		return true
	}
	return false
}

func (l *life) over() bool { return l != nil && l.ended }

// Host returns the host with that name, creating and booting it if necessary.
func (w *World) Host(name string) *Host {
	if h := w.hosts[name]; h != nil {
		return h
	}
	h := &Host{Name: name, world: w}
	w.hosts[name] = h
	h.Boot()
	return h
}

// Up reports whether the agent is running.
func (h *Host) Up() bool { return !h.life.over() }

// Crash simulates a SIGKILL of the agent: no peer is notified, and work in flight never finishes.
func (h *Host) Crash() {
	h.world.Note("%s crashes", h.Name)
	h.life.ended = true
}

// Freeze pauses the agent for d, like SIGSTOP.
func (h *Host) Freeze(d time.Duration) {
	h.world.Note("%s freezes for %s", h.Name, d)
	h.life.frozen = h.world.now + d
}

func (h *Host) frozen() bool { return h.life.frozen > h.world.now }

// reaches reports whether messages from h can reach o.
func (h *Host) reaches(o *Host) bool { return h == o || h.world.Joined(h.Name, o.Name) }

// Fuse calls crash in place of the agent's nth step from now. A step can be a message, a background call or the
// delivery of its result.
func (h *Host) Fuse(n int, crash func()) { h.life.crashIn, h.life.crash = n, crash }

// Now returns the time on the host's clock.
func (h *Host) Now() time.Time {
	return h.Clock.read(h.world.Now().Add(h.Clock.Ahead + time.Duration(float64(h.world.now)*h.Clock.Fast)))
}

// worldDuration converts a duration on the host's clock to the world's clock.
func (h *Host) worldDuration(d time.Duration) time.Duration {
	return time.Duration(float64(d) / (1 + h.Clock.Fast))
}

// Boot starts an agent without actors. It crashes a running agent first.
func (h *Host) Boot() {
	if h.life != nil && !h.life.ended {
		h.Crash()
	}
	h.world.Note("%s boots", h.Name)
	h.life = &life{}
	h.System = newSystem(h)
}

// Start starts a supervision tree on the host. Stop it with BeginStop, because Stop would block forever.
func (h *Host) Start(tree supervise.Node, fell func(error)) (*supervise.Running, error) {
	o := h.Trees()
	o.Log = h.Log
	o.Fell = func(err error) {
		h.world.Note("%s: %s fell: %v", h.Name, tree.Name, err)
		if fell != nil {
			fell(err)
		}
	}
	return supervise.Start(h.System, tree, o)
}

// Trees returns the options that run a supervision tree on the host.
func (h *Host) Trees() supervise.Options {
	return supervise.Options{
		Now:     h.Now,
		After:   func(d time.Duration, f func()) { h.world.after(h.worldDuration(d), h.life, f) },
		Mailbox: h.mailbox,
		Failed: func(s supervise.Status) {
			h.world.Note("%s: %s failed at %s: %s", h.Name, s.Path, s.LastMessage, s.LastFailure)
			if h.Failed != nil {
				h.Failed(s)
			}
		},
	}
}

// Send sends a message to the host's actor at path, from outside all actors.
func (h *Host) Send(path string, message any) {
	h.System.Root.Send(h.System.NewLocalPID(path), message)
}

// Kernel provides the running agent's actors with virtual time, background calls and seeded UIDs.
func (h *Host) Kernel() mailbox.Kernel { return mailbox.On(driver{h, h.world, h.life}) }

// driver ties timers and background calls to the agent process that started them.
type driver struct {
	host  *Host
	world *World
	life  *life
}

func (d driver) Now() time.Time { return d.host.Now() }

func (d driver) AfterFunc(after time.Duration, f func()) func() {
	return d.world.after(d.host.worldDuration(after), d.life, f)
}

// WithTimeout implements [mailbox.TimeoutDriver], so that no deadline depends on real time.
func (d driver) WithTimeout(ctx context.Context, after time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := d.AfterFunc(after, func() { cancel(context.DeadlineExceeded) })
	return timeoutContext{ctx}, func() {
		stop()
		cancel(nil)
	}
}

// timeoutContext tells a timeout from a cancellation, like the result of [context.WithTimeout].
type timeoutContext struct{ context.Context }

func (c timeoutContext) Err() error { return context.Cause(c.Context) }

// Go runs f in one step and delivers its result in a later one. If the agent crashes in between, the effects of f
// remain.
func (d driver) Go(f, then func()) {
	w := d.world
	w.after(w.delay(100*time.Microsecond, 5*time.Millisecond, time.Second), d.life, func() {
		w.call(d.life, f, func() {
			if d.host.afterCall != nil {
				d.host.afterCall()
			}
			w.after(w.delay(5*time.Millisecond, 300*time.Millisecond, w.Stall), d.life, then)
		})
	})
}

func (d driver) NewUID() types.UID { return d.world.NewUID() }

// template is copied for every actor system, because creating one takes 5 ms.
var template = sync.OnceValue(func() *actor.ActorSystem { return supervise.NewSystem(nil) })

// newSystem is actor.NewActorSystem with a small process table, a name instead
// of a random one, and dead letters without a goroutine.
func newSystem(h *Host) *actor.ActorSystem {
	s := *template()
	s.ID = h.Name
	s.ProcessRegistry = &actor.ProcessRegistryValue{
		ActorSystem: &s, Address: h.Name,
		LocalPIDs: &actor.SliceMap{LocalPIDs: []cmap.ConcurrentMap{cmap.New()}},
	}
	s.Root = actor.NewRootContext(&s, actor.EmptyMessageHeader)
	s.Guardians = actor.NewGuardians(&s)
	s.Extensions = extensions.NewExtensions()
	s.Extensions.Register(actor.NewMetrics(&s, nil))
	s.EventStream = eventstream.NewEventStream()
	s.DeadLetter = actor.NewDeadLetter(&s)
	s.EventStream = eventstream.NewEventStream() // without what NewDeadLetter subscribed
	l := h.life
	s.EventStream.Subscribe(func(e any) {
		if d, ok := e.(*actor.DeadLetterEvent); ok && !l.over() {
			h.deadLetter(&s, d)
		}
	})
	s.ProcessRegistry.RegisterAddressResolver(func(pid *actor.PID) (actor.Process, bool) {
		if h.world.hosts[pid.Address] == nil {
			return nil, false
		}
		return &wire{from: h, to: pid}, true
	})
	return &s
}

// deadLetter responds on behalf of a missing actor, as protoactor does.
func (h *Host) deadLetter(s *actor.ActorSystem, d *actor.DeadLetterEvent) {
	h.world.Note("%s: nobody at %s for %T", h.Name, d.PID.GetId(), d.Message)
	if d.Sender != nil {
		s.Root.Send(d.Sender, &actor.DeadLetterResponse{})
	}
	switch m := d.Message.(type) {
	case *actor.Watch:
		if watcher, ok := s.ProcessRegistry.Get(m.Watcher); ok {
			watcher.SendSystemMessage(m.Watcher, &actor.Terminated{Who: d.PID, Why: actor.TerminatedReason_NotFound})
		}
	case actor.SystemMessage, actor.AutoReceiveMessage, actor.MailboxMessage:
	default:
		if h.Lost != nil {
			h.Lost(d)
		}
	}
}

// wire delivers messages to an actor on another host, subject to partitions and the faults in [Wire].
type wire struct {
	from *Host
	to   *actor.PID
}

func (p *wire) deliver(message any, send func(to *Host, pid *actor.PID)) {
	w, address := p.from.world, p.to.Address
	blocked := w.cut[[2]string{p.from.Name, address}] || w.Wire.Drop != nil && w.Wire.Drop(p.from.Name, address)
	if blocked || w.rand.Float64() < w.Wire.Loss {
		w.Note("lost %T %s→%s", message, p.from.Name, address)
		return
	}
	to := w.hosts[address]
	for range 1 + w.duplicates() {
		w.after(w.between(w.Wire.Min, w.Wire.Max), to.life, func() { send(to, actor.NewPID(address, p.to.Id)) })
	}
}

// duplicates returns how many extra copies of a message to deliver: 0 or 1.
func (w *World) duplicates() int {
	if w.Wire.Double > 0 && w.rand.Float64() < w.Wire.Double {
		return 1
	}
	return 0
}

// copyPID returns pid without the process that it has cached on the sending host.
func copyPID(pid *actor.PID) *actor.PID {
	if pid == nil {
		return nil
	}
	return actor.NewPID(pid.Address, pid.Id)
}

// SendUserMessage implements [actor.Process].
func (p *wire) SendUserMessage(_ *actor.PID, message any) {
	_, m, sender := actor.UnwrapEnvelope(message)
	if e, ok := m.(*messages.Envelope); ok { // add the identity from the sender's certificate
		e = proto.Clone(e).(*messages.Envelope)
		envelope.Sign(e, p.from.Who)
		m = e
	}
	p.deliver(m, func(to *Host, pid *actor.PID) {
		to.System.Root.Send(pid, &actor.MessageEnvelope{Message: m, Sender: copyPID(sender)})
	})
}

// SendSystemMessage implements [actor.Process].
func (p *wire) SendSystemMessage(_ *actor.PID, message any) {
	switch m := message.(type) {
	case *actor.Watch:
		message = &actor.Watch{Watcher: copyPID(m.Watcher)}
	case *actor.Unwatch:
		message = &actor.Unwatch{Watcher: copyPID(m.Watcher)}
	case *actor.Terminated:
		message = &actor.Terminated{Who: copyPID(m.Who), Why: m.Why}
	}
	p.deliver(message, func(to *Host, pid *actor.PID) {
		process, _ := to.System.ProcessRegistry.Get(pid)
		process.SendSystemMessage(pid, message)
	})
}

// Stop implements [actor.Process].
func (p *wire) Stop(pid *actor.PID) { p.SendSystemMessage(pid, &actor.Stop{}) }
