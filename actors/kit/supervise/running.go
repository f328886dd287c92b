package supervise

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"github.com/asynkron/protoactor-go/extensions"
	cmap "github.com/orcaman/concurrent-map"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// Options configure a tree. All fields are optional.
type Options struct {
	Log        *slog.Logger                // default: discard
	Now        func() time.Time            // default: time.Now
	After      func(time.Duration, func()) // default: time.AfterFunc
	Dispatcher actor.Dispatcher            // default: protoactor's goroutine dispatcher
	Mailbox    actor.MailboxProducer       // default: unbounded
	Spans      *tracing.Recorder           // default: no tracing
	Failed     func(Status)                // called inside an actor that has panicked
	Fell       func(error)                 // called once if the root fails; the tree then stops, and Fell must not wait for that
}

// Running is the handle of a started supervision tree.
type Running struct {
	system   *actor.ActorSystem
	options  Options
	name     string
	ledger   *mailbox.Ledger // shared by all trees of the system
	ready    chan struct{}
	done     chan struct{}
	failOnce sync.Once

	startTime time.Time
	clock     func() time.Duration // the time since startTime

	mu      sync.Mutex
	cells   map[string]*actorCell // by path
	kinds   map[string]*kindStats // by Kind.Path
	missing int                   // declared actors without a mailbox yet; negative once the tree is ready
}

// State is an actor's lifecycle state.
type State string

// The states.
const (
	Starting   State = "Starting"
	Active     State = "Running"
	Failed     State = "Failed" // it panicked or escalated, and is suspended or waiting for its supervisor
	Restarting State = "Restarting"
	Stopping   State = "Stopping"
	Stopped    State = "Stopped" // only declared actors; stopped dynamic children are not listed
)

// Status is one actor's health, as `troupe actors` shows it.
type Status struct {
	Path           string
	Kind           string // the path, with * for dynamic names
	Why            string
	State          State
	Mailbox        int           // the number of queued messages
	Oldest         time.Duration // the age of the oldest queued message
	Handled        uint64        // the number of handled messages
	Busy           time.Duration // the total handling time
	Slowest        time.Duration // the longest handling time
	SlowestMessage string        // the name or type of the slowest message
	Handling       string        // the name or type of the current message; empty while idle
	HandlingFor    time.Duration
	Pending        []mailbox.Pending // timers and background calls, oldest first
	OldestCall     *mailbox.Call     // nil without a call; only [Running.Actors] sets it
	Restarts       int
	LastFailure    string // empty if the actor has never failed
	LastMessage    string // the name or type of the message that caused the failure
	LastStack      string
	LastFailureAt  time.Time
	RetryAt        time.Time // when a suspended actor restarts; otherwise zero
	RecentFailures []Failure // the latest first
	Supervision    Supervision
}

// Start starts the tree of root, which must be a Group. The actors start asynchronously; see [Running.Ready].
func Start(system *actor.ActorSystem, root Node, o Options) (*Running, error) {
	if root.New != nil {
		return nil, fmt.Errorf("supervise: the root %s is not a group", root.Name)
	}
	if err := root.validate(); err != nil {
		return nil, err
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	start := time.Now() // time.Since reads only the monotonic clock, which is cheaper than time.Now
	clock := func() time.Duration { return time.Since(start) }
	if o.Now == nil {
		o.Now = time.Now
	} else {
		now := o.Now
		customStart := now()
		clock = func() time.Duration { return now().Sub(customStart) }
	}
	if o.After == nil {
		o.After = func(d time.Duration, f func()) { time.AfterFunc(d, f) }
	}
	if o.Mailbox == nil {
		o.Mailbox = actor.Unbounded()
	}
	r := &Running{
		system: system, options: o, name: root.Name,
		ready: make(chan struct{}), done: make(chan struct{}), cells: map[string]*actorCell{},
		startTime: o.Now(), clock: clock, kinds: map[string]*kindStats{},
	}
	all := treesOf(system)
	r.ledger = &all.ledger
	if err := all.add(r); err != nil {
		return nil, err
	}
	const declared = true
	rootCell := r.newCell(nil, root.Name, root, declared)
	props := r.props(rootCell).Configure(actor.WithGuardian(all))
	if _, err := system.Root.SpawnNamed(props, root.Name); err != nil {
		all.remove(r)
		return nil, fmt.Errorf("supervise: start %s: %w", root.Name, err)
	}
	return r, nil
}

// Spawn starts n as a dynamic child of the calling actor. If a child of that name is still stopping, Spawn
// returns actor.ErrNameExists until the caller has received its *actor.Terminated.
func Spawn(ctx actor.Context, n Node) (*actor.PID, error) {
	path := ctx.Self().Id + "/" + n.Name
	if err := n.validate(); err != nil {
		return nil, err
	}
	root, _, _ := strings.Cut(path, "/")
	r := treesOf(ctx.ActorSystem()).running(root)
	if r == nil {
		return nil, fmt.Errorf("supervise: start %s: no tree named %s is running", path, root)
	}
	r.mu.Lock()
	parent := r.cells[ctx.Self().Id]
	r.mu.Unlock()
	const declared = false
	cell := r.newCell(parent, path, n, declared)
	cell.spawnTrace = tracing.Of(ctx).Context
	pid, err := ctx.SpawnNamed(r.props(cell), n.Name)
	if err != nil {
		return nil, fmt.Errorf("supervise: start %s: %w", path, err)
	}
	return pid, nil
}

// Actors lists the tree's actors, sorted by path.
func (r *Running) Actors() []Status {
	r.mu.Lock()
	cells := slices.Collect(maps.Values(r.cells))
	r.mu.Unlock()
	out := make([]Status, len(cells))
	oldestCalls := r.oldestCalls()
	for i, cell := range cells {
		out[i] = cell.status()
		out[i].OldestCall = oldestCalls[cell.path]
	}
	slices.SortFunc(out, func(a, b Status) int { return strings.Compare(a.Path, b.Path) })
	return out
}

// Actor returns the status of the actor at path, and whether it exists.
func (r *Running) Actor(path string) (Status, bool) {
	r.mu.Lock()
	cell := r.cells[path]
	r.mu.Unlock()
	if cell == nil {
		return Status{}, false
	}
	return cell.status(), true
}

// ErrUnknown is the error of Fail for a path at which there is no actor.
var ErrUnknown = errors.New("no such actor")

// Fail sends the actor at path a message that makes it panic, so that its supervisor restarts it. A
// suspended actor is restarted immediately.
func (r *Running) Fail(path string) error {
	if path == r.name {
		return fmt.Errorf("%s is a root supervisor and cannot be restarted: restart an actor below it, or the agent", path)
	}
	r.mu.Lock()
	cell := r.cells[path]
	r.mu.Unlock()
	if cell == nil {
		return fmt.Errorf("%s: %w: run troupe actors -A to list them", path, ErrUnknown)
	}
	if !cell.restartIfSuspended() {
		r.system.Root.Send(r.system.NewLocalPID(path), failOnPurpose{})
	}
	return nil
}

// Ready is closed once every declared actor has a mailbox. Messages sent earlier may be lost.
func (r *Running) Ready() <-chan struct{} { return r.ready }

// register records that the cell's actor can receive messages.
func (r *Running) register(cell *actorCell) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if cell.declared && r.cells[cell.path] == nil {
		r.missing--
		if r.missing == 0 {
			r.missing = -1
			close(r.ready)
		}
	}
	r.cells[cell.path] = cell
}

// BeginStop starts stopping the tree and returns immediately. See [Running.Done].
func (r *Running) BeginStop() {
	select {
	case <-r.done:
	default:
		r.system.Root.Stop(r.system.NewLocalPID(r.name))
	}
}

// Done is closed once all actors of the tree have stopped.
func (r *Running) Done() <-chan struct{} { return r.done }

// Stop stops the tree and waits until it is done. Actors and the simulation must use BeginStop instead.
func (r *Running) Stop() {
	r.BeginStop()
	<-r.done
}

// rootFailed reports the failure of the root supervisor and stops the tree.
func (r *Running) rootFailed(reason any) {
	r.failOnce.Do(func() {
		r.options.Log.Error("root supervisor exceeded its restart limit", slog.String("actor", r.name), slog.Any("error", reason))
		if r.options.Fell != nil {
			r.options.Fell(asError(reason))
		}
	})
	r.BeginStop()
}

func asError(reason any) error {
	if err, ok := reason.(error); ok {
		return err
	}
	return fmt.Errorf("%v", reason)
}

// trees holds the running trees of one ActorSystem, and supervises their roots.
type trees struct {
	ledger mailbox.Ledger

	mu     sync.RWMutex
	byName map[string]*Running
}

var (
	treesID    = extensions.NextExtensionID()
	registerMu sync.Mutex
)

// ExtensionID implements [extensions.Extension].
func (*trees) ExtensionID() extensions.ExtensionID { return treesID }

func treesOf(system *actor.ActorSystem) *trees {
	registerMu.Lock()
	defer registerMu.Unlock()
	if t, ok := system.Extensions.Get(treesID).(*trees); ok {
		return t
	}
	t := &trees{byName: map[string]*Running{}}
	system.Extensions.Register(t)
	return t
}

func (t *trees) add(r *Running) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byName[r.name] != nil {
		return fmt.Errorf("supervise: start %s: a tree with that name is still running", r.name)
	}
	t.byName[r.name] = r
	return nil
}

func (t *trees) remove(r *Running) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.byName, r.name)
}

func (t *trees) running(name string) *Running {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byName[name]
}

// HandleFailure implements [actor.SupervisorStrategy] as the guardian above all roots.
func (t *trees) HandleFailure(_ *actor.ActorSystem, _ actor.Supervisor, root *actor.PID, _ *actor.RestartStatistics, reason, _ any) {
	if r := t.running(root.Id); r != nil {
		r.rootFailed(reason)
	}
}

// NewSystem returns an ActorSystem that logs to log. protoactor's Info messages concern only its internals,
// so they are logged at Debug.
func NewSystem(log *slog.Logger, opts ...actor.ConfigOption) *actor.ActorSystem {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	quiet := slog.New(quietHandler{log.Handler()})
	system := actor.NewActorSystem(append([]actor.ConfigOption{
		actor.WithLoggerFactory(func(*actor.ActorSystem) *slog.Logger { return quiet }),
		actor.WithDeadLetterThrottleCount(0), // no throttling, because its goroutine never exits
	}, opts...)...)
	// Shrink protoactor's process registry, whose 1,024 maps of 32 shards each take 3 MB.
	tables := &actor.SliceMap{}
	for range processTables {
		tables.LocalPIDs = append(tables.LocalPIDs, cmap.New())
	}
	for _, table := range system.ProcessRegistry.LocalPIDs.LocalPIDs {
		table.IterCb(func(id string, process any) { tables.GetBucket(id).Set(id, process) })
	}
	system.ProcessRegistry.LocalPIDs = tables
	return system
}

const processTables = 8
