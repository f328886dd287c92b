// Package podworker manages one pod on this node: its sandbox, volumes, status and
// termination. It supervises one worker per container and one actor per probe.
//
//	Supervisor  workers: 5 restarts in 10m
//	Accepts     shutdown.StopPod pod.Keep pod.Desired pod.Look pod.Written pod.Hello pod.ContainerReport pod.Health pod.Note pod.Mounted pod.Unmounted pod.Withdrawn ingress.Drained pod.Isolated container.Event
//	Emits       shutdown.PodStopped pod.Hello pod.Report pod.Note pod.Ended to its parent; pod.Mount pod.Unmount to volumes; pod.Withdraw to proxy; ingress.Drain to ingress; pod.Isolate pod.Release to policies; to its children pod.Run pod.Revise pod.Enter pod.Leave pod.Stop pod.Seen pod.Health container.Event, and to probes pod.Examine pod.Rest
//	On restart  its children stop; its parent sends pod.Keep with the runtime's current state, which it adopts
package podworker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// New returns the producer of pod workers. Spawn each as a supervise.Family.
func New(c Config) actor.Producer {
	var instances atomic.Uint64
	return func() actor.Actor {
		s := state{machine: c.Machine, hasIngress: c.Ingress != nil, instance: instances.Add(1)}
		return &worker{config: c, work: c.Kernel.New(), state: s, children: map[string]*actor.PID{}}
	}
}

type worker struct {
	config    Config
	work      mailbox.Work // the clock, timers and background calls, whose results arrive as messages
	state     state
	lastStage stage
	since     time.Time // when lastStage was entered
	nextRetry time.Time // of the last failed operation
	flaps     flaps
	children  map[string]*actor.PID
}

// Results of asynchronous calls, and timers, that the worker sends to itself. A message with an outdated
// epoch is ignored. The type names appear in traces and in `troupe actors`.
type (
	sandboxCreated struct {
		sandbox container.Sandbox
		err     error
	}
	sandboxInspected struct {
		generation uint64
		sandbox    *container.Sandbox
		err        error
	}
	purged struct { // the result of purge
		ids   []string
		epoch uint64
		err   error
	}
	sandboxRemoved struct{ err error }
	filesRemoved   struct{ err error }
	checkpointRead struct {
		end pod.Ending
		ok  bool
	}
	lookupResult struct {
		name       string
		ids        []string
		found      []container.Container
		checkpoint pod.ContainerCheckpoint
		err        error
	}
	checkpointWritten  struct{}
	sandboxRetry       struct{ epoch uint64 }
	mountRetry         struct{ epoch uint64 }
	removeRetry        struct{ epoch uint64 }
	inspectRetry       struct{ epoch uint64 }
	recreateDue        struct{ epoch uint64 }
	lookupRetry        struct{ request lookupContainers }
	purgeRetry         struct{ request purge }
	gracePeriodExpired struct{ at time.Time }
	expired            struct{ at time.Time } // activeDeadlineSeconds has passed
	withdrawTimedOut   struct{ epoch uint64 }
)

// Receive implements [actor.Actor].
func (w *worker) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		ctx.Request(ctx.Parent(), pod.Hello{Instance: w.state.instance})
	case pod.Keep:
		w.apply(ctx, w.state.initialize(m, w.work.Now()))
	case pod.Desired:
		w.apply(ctx, w.state.updatePod(m, w.work.Now()))
	case shutdown.StopPod:
		w.apply(ctx, w.state.shutDown(m, w.work.Now()))
	case pod.Look:
		w.apply(ctx, w.state.resync(m.Found, w.work.Now()))
	case pod.Written:
		w.apply(ctx, w.state.statusWritten(m, w.work.Now()))
	case pod.Hello:
		w.apply(ctx, w.state.childStarted(w.senderName(ctx), w.work.Now()))
	case pod.ContainerReport:
		w.apply(ctx, w.state.containerReported(w.senderName(ctx), m, w.work.Now()))
	case pod.Health:
		w.apply(ctx, w.state.forwardProbeResult(w.senderName(ctx), m))
	case pod.Note:
		ctx.Send(ctx.Parent(), m)
	case pod.Mounted:
		w.apply(ctx, w.state.volumesMounted(m, w.work.Now()))
	case pod.Unmounted:
		w.apply(ctx, w.state.removalStepDone(cleanupVolumes, m.Err, w.work.Now()))
	case pod.Withdrawn: // always for this worker's pod
		w.apply(ctx, w.state.withdrawn(w.work.Now()))
	case withdrawTimedOut:
		w.apply(ctx, w.state.withdrawTimedOut(m.epoch, w.work.Now()))
	case ingress.Drained:
		w.apply(ctx, w.state.drained(m, w.work.Now()))
	case drainDue:
		w.apply(ctx, w.state.drainAgain(m.epoch, w.work.Now()))
	case pod.Isolated:
		w.apply(ctx, w.state.isolated(m, w.work.Now()))
	case isolateRetry:
		w.apply(ctx, w.state.isolateAgain(m))
	case container.Event:
		w.apply(ctx, w.state.runtimeEvent(m))
	case lookupResult:
		w.apply(ctx, w.state.containersFound(m, w.work.Now()))
	case lookupRetry:
		w.apply(ctx, []effect{m.request})
	case purged:
		w.apply(ctx, w.state.initContainersPurged(m))
	case purgeRetry:
		w.apply(ctx, []effect{m.request})
	case sandboxCreated:
		w.apply(ctx, w.state.sandboxCreated(m, w.work.Now()))
	case sandboxInspected:
		w.apply(ctx, w.state.sandboxInspected(m, w.work.Now()))
	case ipv6Added:
		w.apply(ctx, w.state.ipv6Added(m, w.work.Now()))
	case sandboxRemoved:
		w.apply(ctx, w.state.removalStepDone(cleanupSandbox, m.err, w.work.Now()))
	case filesRemoved:
		w.apply(ctx, w.state.removalStepDone(cleanupFiles, m.err, w.work.Now()))
	case checkpointRead:
		w.apply(ctx, w.state.checkpointLoaded(m, w.work.Now()))
	case gracePeriodExpired:
		w.apply(ctx, w.state.graceOver(m.at, w.work.Now()))
	case expired:
		w.apply(ctx, w.state.deadlineExpired(m.at, w.work.Now()))
	case checkpointWritten:
		w.apply(ctx, w.state.checkpointSaved(w.work.Now()))
	case sandboxRetry:
		w.apply(ctx, w.state.sandboxRetry(m.epoch))
	case recreateDue:
		w.apply(ctx, w.state.recreateDue(m.epoch))
	case mountRetry:
		w.apply(ctx, w.state.mountRetry(m.epoch))
	case cgroupUpdated:
		w.apply(ctx, w.state.podCgroupUpdated(m, w.work.Now()))
	case cgroupRetry:
		w.apply(ctx, w.state.retryPodCgroup(m.epoch, w.work.Now()))
	case removeRetry:
		w.apply(ctx, w.state.removeRetry(m.epoch, w.work.Now()))
	case inspectRetry:
		w.apply(ctx, w.state.retryInspection(m.epoch))
	case *actor.Stopping, *actor.Restarting:
		w.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

// senderName returns the name of the child that sent the current message.
func (w *worker) senderName(ctx actor.Context) string {
	if ctx.Sender() == nil {
		return ""
	}
	return strings.TrimPrefix(ctx.Sender().Id, ctx.Self().Id+"/")
}

// apply executes the state machine's effects.
func (w *worker) apply(ctx actor.Context, effects []effect) {
	w.logStage(ctx)
	runtime, disk := w.config.Runtime, w.config.Disk
	for _, e := range effects {
		switch e := e.(type) {
		case spawn:
			w.spawn(ctx, e.name, "manages one container's lifecycle", w.config.Container)
		case spawnProbe:
			w.spawn(ctx, e.name, "runs one probe of a container", w.config.Probe)
		case send:
			ctx.Send(w.children[e.name], e.message)
		case stopChildren:
			for _, pid := range ctx.Children() {
				ctx.Stop(pid)
			}
		case lookupContainers:
			config, uid := w.config, w.state.pod.UID
			w.work.Go(ctx, func(c context.Context) any { return withCheckpoint(c, config, uid, findContainers(c, runtime, e)) })
		case loadContainerCheckpoint:
			config, uid := w.config, w.state.pod.UID
			w.work.Go(ctx, func(c context.Context) any {
				return withCheckpoint(c, config, uid, lookupResult{name: e.name, found: e.found})
			})
		case runSandbox:
			config, p := w.config, w.state.pod
			w.work.Go(ctx, func(c context.Context) any { return createSandbox(c, config, p, e) })
		case inspectSandbox:
			generation, id := w.state.sandbox.generation, string(w.state.pod.UID)
			w.work.Go(ctx, func(c context.Context) any { return findSandbox(c, runtime, generation, id) })
		case addIPv6:
			generation, id := w.state.sandbox.generation, string(w.state.pod.UID)
			w.work.Go(ctx, func(c context.Context) any {
				sandbox, err := runtime.AddIPv6(c, id)
				return ipv6Added{generation, sandbox, err}
			})
		case purge:
			w.work.Go(ctx, func(c context.Context) any {
				var errs []error
				for _, id := range e.ids {
					errs = append(errs, runtime.Remove(c, id))
				}
				return purged{e.ids, e.epoch, errors.Join(errs...)}
			})
		case updateCgroup:
			id := string(w.state.pod.UID)
			w.work.Go(ctx, func(c context.Context) any {
				return cgroupUpdated{e.resources, runtime.LimitSandbox(c, id, e.resources)}
			})
		case removeSandbox:
			id := string(w.state.pod.UID)
			w.work.Go(ctx, func(c context.Context) any { return sandboxRemoved{runtime.RemoveSandbox(c, id)} })
		case removeContainer:
			w.work.Go(ctx, func(c context.Context) any {
				if err := runtime.Remove(c, e.id); err != nil {
					w.config.Log.Warn("failed to remove a container that is not in the pod's spec", slog.String("container", e.id), slog.Any("error", err))
				}
				return nil // the next resync retries
			})
		case mount:
			ctx.Request(w.config.Volumes(), pod.Mount{Pod: w.state.pod, Sources: w.state.sources})
		case isolate:
			ctx.Request(w.config.Policies(), pod.Isolate{Pod: w.state.pod, Addr: w.state.sandbox.observed.Addr, Addr6: w.state.sandbox.observed.Addr6})
		case unmount: // the sandbox is already removed
			ctx.Send(w.config.Policies(), pod.Release{UID: w.state.pod.UID})
			ctx.Request(w.config.Volumes(), pod.Unmount{UID: w.state.pod.UID})
		case withdraw:
			ctx.Request(w.config.Proxy(), pod.Withdraw{UID: w.state.pod.UID})
		case requestDrain:
			ctx.Request(w.config.Ingress(), e.request)
		case readCheckpoint:
			uid := w.state.pod.UID
			w.work.Go(ctx, func(c context.Context) any {
				end, ok, err := disk.Ending(c, uid)
				if err != nil {
					w.config.Log.Warn("failed to read the termination grace period record", slog.String("pod", string(uid)), slog.Any("error", err))
				}
				return checkpointRead{end, ok && err == nil}
			})
		case writeCheckpoint:
			uid := w.state.pod.UID
			w.work.Go(ctx, func(c context.Context) any {
				if err := disk.SaveEnding(c, uid, e.end); err != nil {
					// Not fatal: a restarted agent would repeat the hooks and signals, with a new grace period.
					w.config.Log.Warn("failed to record the termination grace period", slog.String("pod", string(uid)), slog.Any("error", err))
				}
				return checkpointWritten{}
			})
		case removeFiles:
			uid := w.state.pod.UID
			w.work.Go(ctx, func(c context.Context) any { return filesRemoved{disk.Remove(c, uid)} })
		case report:
			ctx.Request(ctx.Parent(), pod.Report{UID: w.state.pod.UID, Status: e.status, Number: e.number, Networks: pod.NetworkStatus(w.state.sandbox.observed)})
		case recordEvent:
			ctx.Send(ctx.Parent(), pod.Note{Type: e.kind, Reason: e.reason, Message: e.message, Pod: w.state.pod, At: w.work.Now()})
		case reportCleanedUp:
			ctx.Request(ctx.Parent(), pod.Ended{UID: w.state.pod.UID})
		case wait:
			switch e.message.(type) {
			case sandboxRetry, mountRetry, removeRetry:
				w.nextRetry = w.work.Now().Add(e.delay)
			}
			w.work.After(ctx, e.delay, e.message)
		}
	}
	w.flaps.observe(w.state.lastStatus, w.work.Now())
	if w.state.justStopped() {
		ctx.Request(ctx.Parent(), shutdown.PodStopped{})
	}
}

// logStage records and logs a change of the pod's stage.
func (w *worker) logStage(ctx actor.Context) {
	if current := w.state.stage(); current != w.lastStage {
		w.lastStage = current
		w.since = w.work.Now()
		w.config.Log.Debug("pod", slog.String("actor", ctx.Self().Id), slog.String("stage", current.String()))
	}
}

func (w *worker) spawn(ctx actor.Context, name, purpose string, p actor.Producer) {
	pid, err := supervise.Spawn(ctx, supervise.Leaf(name, purpose, p))
	if err != nil {
		panic(fmt.Errorf("start %s: %w", name, err))
	}
	w.children[name] = pid
}

// findContainers looks for containers by their IDs.
func findContainers(ctx context.Context, r container.Runtime, s lookupContainers) lookupResult {
	m := lookupResult{name: s.name, ids: s.ids}
	for _, id := range s.ids {
		c, err := r.Container(ctx, id)
		switch {
		case err == nil:
			m.found = append(m.found, c)
		case !errors.Is(err, container.ErrNotFound):
			m.err = err
			return m
		}
	}
	return m
}

func findSandbox(ctx context.Context, r container.Runtime, generation uint64, id string) sandboxInspected {
	all, err := r.Sandboxes(ctx)
	m := sandboxInspected{generation: generation, err: err}
	for _, s := range all {
		if s.ID == id {
			m.sandbox = &s
		}
	}
	return m
}
