// Package podworker manages one pod on this node: its sandbox, volumes, status and
// termination. It supervises one container worker per container and one actor per probe.
//
//	Supervisor  node/pods: 5 restarts in 10m
//	Accepts     shutdown.StopPod shutdown.Unmounted pod.Keep pod.Desired pod.Look pod.Written pod.Hello pod.ContainerReport pod.Health pod.Relieve pod.Note pod.Mounted pod.Unmounted pod.Withdrawn ingress.Drained pod.Isolated container.Event
//	Emits       shutdown.PodStopped pod.Hello pod.Report pod.Note pod.Ended to its parent; pod.Mount pod.Unmount shutdown.Unmount to volumes; pod.Withdraw to proxy; ingress.Drain to ingress; pod.Isolate pod.Release to policies; to its children pod.Run pod.Revise pod.Enter pod.Leave pod.Stop pod.Seen pod.Health pod.Relieve container.Event, and to probes pod.Examine pod.Rest
//	On restart  its children stop; its parent sends pod.Keep with the runtime's current state, which it adopts
package podworker

import (
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/actors/kit/step"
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
	work      mailbox.Work        // the clock, timers and background calls
	timers    step.Timers[string] // by name
	state     state
	lastStage stage
	since     time.Time // when lastStage was entered
	nextRetry time.Time // of the last failed operation
	flaps     flaps
	children  map[string]*actor.PID
}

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
	case shutdown.Unmounted:
		w.apply(ctx, w.state.externalUnmounted(m.Err))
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
	case pod.Relieve:
		w.apply(ctx, w.state.relieve(m))
	case pod.Note:
		ctx.Send(ctx.Parent(), m)
	case pod.Mounted:
		w.apply(ctx, w.state.volumesMounted(m, w.work.Now()))
		w.stopObsoleteMountTimer()
	case pod.Unmounted:
		w.apply(ctx, w.state.removalStepDone(cleanupVolumes, m.Err, w.work.Now()))
	case pod.Withdrawn: // always for this worker's pod
		w.apply(ctx, w.state.withdrawn(w.work.Now()))
	case ingress.Drained:
		w.apply(ctx, w.state.drained(m, w.work.Now()))
	case pod.Isolated:
		w.apply(ctx, w.state.isolated(m, w.work.Now()))
	case container.Event:
		w.apply(ctx, w.state.runtimeEvent(m))
	case step.Continuation:
		m.Run(ctx)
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
	for _, e := range append(effects, w.state.advanceShutdown()...) {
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
		case mount:
			ctx.Request(w.config.Volumes(), pod.Mount{Pod: w.state.pod, Sources: w.state.sources})
		case isolate:
			ctx.Request(w.config.Policies(), pod.Isolate{Pod: w.state.pod, Addr: w.state.sandbox.observed.Addr, Addr6: w.state.sandbox.observed.Addr6})
		case unmount: // the sandbox is already removed
			ctx.Send(w.config.Policies(), pod.Release{UID: w.state.pod.UID})
			ctx.Request(w.config.Volumes(), pod.Unmount{UID: w.state.pod.UID})
		case unmountExternal:
			ctx.Request(w.config.Volumes(), shutdown.Unmount{UID: w.state.pod.UID})
		case reportStopped:
			ctx.Request(ctx.Parent(), shutdown.PodStopped{})
		case withdraw:
			ctx.Request(w.config.Proxy(), pod.Withdraw{UID: w.state.pod.UID})
		case requestDrain:
			ctx.Request(w.config.Ingress(), e.request)
		case report:
			ctx.Request(ctx.Parent(), pod.Report{UID: w.state.pod.UID, Status: e.status, Number: e.number, Networks: pod.NetworkStatus(w.state.sandbox.observed)})
		case recordEvent:
			ctx.Send(ctx.Parent(), pod.Note{Type: e.kind, Reason: e.reason, Message: e.message, Pod: w.state.pod, At: w.work.Now()})
		case reportCleanedUp:
			ctx.Request(ctx.Parent(), pod.Ended{UID: w.state.pod.UID})
		case wait:
			w.startTimer(ctx, e)
		default:
			w.startCall(ctx, e)
		}
	}
	w.flaps.observe(w.state.lastStatus, w.work.Now())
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
