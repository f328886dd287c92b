// Package pods runs one worker for each pod that is bound to this node. It rejects pods that
// do not fit the node, removes orphaned containers and sandboxes, and writes the workers'
// status reports to the registry in batches. When the host shuts down, it stops the pods in order
// of priority.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     *command.Synced *command.Committed writer.Retry container.Event pod.Hello pod.Report pod.Note pod.Ended pod.VolumesOf pod.Unmounted shutdown.Request shutdown.PodStopped supervise.Suspended
//	Emits       *command.Sync *command.Commit to the registry; pod.Volumes pod.Unmount to volumes; to its children pod.Keep pod.Desired pod.Look pod.Written container.Event shutdown.StopPod; shutdown.Progress to the requester
//	On restart  its children stop; it waits for its earlier writes to settle, unless there is no leader, and reads the feed and the runtime again; its new children adopt the running containers
package pods

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// New returns the actor's producer. Spawn it as a supervise.Family.
func New(c Config) actor.Producer {
	c.Sweep = cmp.Or(c.Sweep, sweepEvery)
	return func() actor.Actor {
		work := c.Kernel.New()
		w := &workers{
			config: c, work: work, writer: writer.New(c.Registry, work), state: newState(c.Node),
			children: map[types.UID]*actor.PID{}, uids: map[string]types.UID{},
		}
		w.state.confinement = c.Confinement
		w.podWatch = follow.Changes[feed.Change]{What: "the pods of node " + c.Node, Begin: w.follow, Apply: w.changed}
		return w
	}
}

type workers struct {
	config      Config
	work        mailbox.Work
	writer      *writer.Writer
	state       state
	podWatch    follow.Changes[feed.Change]
	started     bool
	node        feed.NodeWatch
	unsubscribe func()
	children    map[types.UID]*actor.PID
	uids        map[string]types.UID // by the child's PID
	runtimeDown bool                 // the last listing failed
}

// The actor's internal messages.
type (
	renoded    struct{} // the Node may have changed
	sweep      struct{} // the periodic relist is due
	lookAgain  struct{} // a relist is due
	flushAgain struct{} // a commit of the pending writes is due
	alone      struct{} // the wait for a leader has timed out
	listed     struct {
		containers []container.Container
		sandboxes  []container.Sandbox
		files      []types.UID
		err        error
	}
	cleared struct { // the result of removeOrphan
		uid types.UID
		err error
	}
)

// Receive implements [actor.Actor].
func (w *workers) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		w.writer.Sync(ctx)
		w.work.After(ctx, writer.Alone, alone{})
	case *command.Synced:
		if w.writer.Synced() {
			w.begin(ctx)
			w.flush(ctx)
		}
	case alone:
		w.begin(ctx)
	case *command.Committed:
		if done, results, err, ok := w.writer.Committed(ctx, m); ok {
			w.apply(ctx, w.state.committed(done.Changes, results, err))
		}
	case writer.Retry:
		w.writer.Retry(ctx, m)
	case follow.Woken:
		w.podWatch.Read(ctx, m)
	case renoded:
		w.readNode(ctx)
	case container.Event:
		w.apply(ctx, w.state.runtimeEvent(m))
	case listed:
		w.logAvailability(m.err)
		w.readNode(ctx)
		w.apply(ctx, w.state.correctReadiness(m, w.work.Now()))
		w.apply(ctx, w.state.relisted(m))
	case cleared:
		w.apply(ctx, w.state.cleared(m))
	case orphanGraceOver:
		w.apply(ctx, w.state.orphanGraceOver(m.uid))
	case lookAgain:
		w.apply(ctx, w.state.relist())
	case sweep:
		w.apply(ctx, append(w.state.relist(), wait{w.config.Sweep, sweep{}}))
	case flushAgain:
		w.apply(ctx, []effect{flush{}})
	case pod.Hello: // a pod's worker has started or restarted
		w.readNode(ctx)
		w.apply(ctx, w.state.hello(w.sender(ctx), m.Instance))
	case supervise.Suspended:
		w.apply(ctx, w.state.suspended(w.uids[m.Child.Id]))
	case pod.Report:
		w.apply(ctx, w.state.reported(m))
	case pod.Note:
		w.recordEvent(ctx, m)
	case pod.Ended:
		w.apply(ctx, w.state.cleanedUp(m.UID))
	case pod.VolumesOf:
		w.apply(ctx, w.state.unmountOrphans(m))
	case pod.Unmounted:
		if m.Err != nil {
			w.config.Log.Warn("failed to unmount orphaned volumes", slog.String("pod", string(m.UID)), slog.Any("error", m.Err))
		}
	case shutdown.Request:
		todo, done := w.state.shutDown(m, w.work.Now())
		w.apply(ctx, todo)
		ctx.Respond(shutdown.Progress{Done: done})
	case shutdown.PodStopped:
		w.state.podStopped(w.sender(ctx))
	case *actor.Terminated:
		w.childTerminated(ctx, m.Who)
	case *actor.Stopping, *actor.Restarting:
		w.close()
	case *actor.DeadLetterResponse: // requests to other actors are retried anyway
		w.writer.Unheard(ctx, m)
	default:
		supervise.Unknown(ctx)
	}
}

func (w *workers) close() {
	w.uids = nil // children that stop now stop with their parent
	w.work.Cancel()
	w.podWatch.Close()
	if w.node != nil {
		w.node.Close()
	}
	if w.unsubscribe != nil {
		w.unsubscribe()
	}
}

// begin subscribes to runtime events before the first listing, so that no change is missed.
func (w *workers) begin(ctx actor.Context) {
	if w.started {
		return
	}
	w.started = true
	self, root := ctx.Self(), ctx.ActorSystem().Root
	w.unsubscribe = w.config.Runtime.Subscribe(func(e container.Event) { root.Send(self, e) })
	w.node = w.config.Feed.WatchNode(func() { root.Send(self, renoded{}) })
	w.readNode(ctx)
	w.podWatch.Follow(ctx)
	w.apply(ctx, append(w.state.relist(), wait{w.config.Sweep, sweep{}}))
}

// readNode reads the Node for its allocatable resources. It must precede admission, because a pod may have been
// scheduled on the basis of a very recent update.
func (w *workers) readNode(ctx actor.Context) {
	if w.node == nil {
		return // not started yet; the message was for a previous instance
	}
	node, ok, err := w.node.Node()
	if errors.Is(err, journal.ErrGone) {
		w.node.Close()
		self, root := ctx.Self(), ctx.ActorSystem().Root
		w.node = w.config.Feed.WatchNode(func() { root.Send(self, renoded{}) })
		node, ok, err = w.node.Node()
	}
	if err != nil {
		panic(fmt.Errorf("read the Node object %s: %w", w.config.Node, err))
	}
	if ok && node != w.state.node {
		w.apply(ctx, w.state.nodeChanged(node))
	}
}

// follow lists and watches the node's pods.
func (w *workers) follow(wake func()) (follow.Source[feed.Change], func(actor.Context)) {
	pods, seq, err := w.config.Feed.Pods()
	if err != nil {
		panic(fmt.Errorf("read the pods of %s: %w", w.config.Node, err))
	}
	return w.config.Feed.Watch(seq, wake), func(ctx actor.Context) {
		all := make([]change, 0, len(pods))
		for _, p := range pods {
			all = append(all, w.change(feed.Change{Pod: p}))
		}
		w.apply(ctx, w.state.replaceAll(all))
	}
}

// change adds the objects that the pod references to c.
func (w *workers) change(c feed.Change) change {
	if c.Gone {
		return change{Change: c}
	}
	return change{c, w.sources(c.Pod)}
}

func (w *workers) sources(p *corev1.Pod) api.Sources {
	s, err := w.config.Feed.Sources(p)
	if err != nil {
		panic(fmt.Errorf("read the objects that pod %s/%s refers to: %w", p.Namespace, p.Name, err))
	}
	return s
}

func (w *workers) changed(ctx actor.Context, changes []feed.Change) {
	for _, c := range changes {
		tracing.Follow(ctx, c.Because())
		if c.Pod != nil {
			w.apply(ctx, w.state.changed(w.change(c)))
			continue
		}
		// The change is of an object that pods reference, such as a ConfigMap.
		for _, p := range w.state.readersOf(c.Source) {
			w.apply(ctx, w.state.sourcesChanged(p.UID, w.sources(p)))
		}
	}
}

func (w *workers) sender(ctx actor.Context) types.UID {
	if ctx.Sender() == nil {
		return ""
	}
	return w.uids[ctx.Sender().Id]
}

// logAvailability logs when the runtime stops responding, and when it recovers.
func (w *workers) logAvailability(err error) {
	switch {
	case err != nil && !w.runtimeDown:
		w.config.Log.Warn("failed to list the containers and sandboxes on this node", slog.Any("error", err))
	case err == nil && w.runtimeDown:
		w.config.Log.Info("container runtime is responding again")
	}
	w.runtimeDown = err != nil
}

// apply executes the state machine's effects.
func (w *workers) apply(ctx actor.Context, todo []effect) {
	for _, e := range todo {
		switch e := e.(type) {
		case spawn:
			w.spawn(ctx, e.uid, e.name)
		case send:
			ctx.Send(w.children[e.uid], e.message)
		case stopWorker:
			ctx.Stop(w.children[e.uid])
		case listRuntime:
			w.list(ctx)
		case removeOrphan:
			w.removeOrphan(ctx, e)
		case signal:
			w.signal(ctx, e)
		case unmount:
			ctx.Request(w.config.Volumes(), pod.Unmount{UID: e.uid})
		case listVolumes:
			ctx.Request(w.config.Volumes(), pod.Volumes{})
		case flush:
			w.flush(ctx)
		case recordWarning:
			n := pod.Note{Type: corev1.EventTypeWarning, Reason: e.reason, Message: e.message, Pod: e.pod, At: w.work.Now()}
			w.recordEvent(ctx, n)
		case wait:
			w.work.After(ctx, e.delay, e.message)
		}
	}
}

// recordEvent queues a Kubernetes Event, with a random suffix for its name.
func (w *workers) recordEvent(ctx actor.Context, n pod.Note) {
	suffix := string(w.work.NewUID())[:4]
	w.apply(ctx, w.state.recordEvent(n, suffix))
}

func (w *workers) spawn(ctx actor.Context, uid types.UID, name string) {
	pid, err := supervise.Spawn(ctx, supervise.Family(name, "runs one pod on this node", supervise.LeafBudget, w.config.Worker))
	if err != nil {
		panic(fmt.Errorf("start the worker of pod %s: %w", name, err))
	}
	// A parent gets Terminated without watching. A watch would deliver a duplicate, possibly after a restart.
	w.children[uid] = pid
	w.uids[pid.Id] = uid
}

func (w *workers) childTerminated(ctx actor.Context, pid *actor.PID) {
	uid, ok := w.uids[pid.Id]
	if !ok {
		return
	}
	delete(w.uids, pid.Id)
	delete(w.children, uid)
	w.apply(ctx, w.state.workerStopped(uid))
}

func (w *workers) list(ctx actor.Context) {
	runtime, disk := w.config.Runtime, w.config.Disk
	w.work.Go(ctx, func(c context.Context) any {
		var m listed
		if m.containers, m.err = runtime.Containers(c); m.err != nil {
			return m
		}
		if m.sandboxes, m.err = runtime.Sandboxes(c); m.err != nil {
			return m
		}
		m.files, m.err = disk.Pods(c)
		return m
	})
}

// signal sends an orphan's container its stop signal. After a failure it is killed in due time.
func (w *workers) signal(ctx actor.Context, e signal) {
	runtime, log := w.config.Runtime, w.config.Log
	w.work.Go(ctx, func(c context.Context) any {
		if err := runtime.Signal(c, e.id, e.signal); err != nil {
			log.Warn("failed to signal an orphaned container", slog.String("container", e.id), slog.Any("error", err))
		}
		return lookAgain{}
	})
}

// removeOrphan removes containers, then sandboxes, then files.
func (w *workers) removeOrphan(ctx actor.Context, e removeOrphan) {
	runtime, disk := w.config.Runtime, w.config.Disk
	w.config.Log.Info("removing orphaned pod resources", slog.String("pod", string(e.uid)),
		slog.Any("containers", e.containers), slog.Any("sandboxes", e.sandboxes))
	w.work.Go(ctx, func(c context.Context) any {
		var errs []error
		for _, id := range e.containers {
			errs = append(errs, runtime.Remove(c, id))
		}
		for _, id := range e.sandboxes {
			errs = append(errs, runtime.RemoveSandbox(c, id))
		}
		if e.uid != "" { // empty if only stray sandboxes of a known pod are removed
			errs = append(errs, disk.Remove(c, e.uid))
		}
		err := errors.Join(errs...)
		if err != nil {
			w.config.Log.Warn("failed to remove orphaned pod resources", slog.String("pod", string(e.uid)), slog.Any("error", err))
		}
		return cleared{e.uid, err}
	})
}

// flush commits the pending writes, unless a commit is in flight.
func (w *workers) flush(ctx actor.Context) {
	if w.writer.Busy() || !w.state.hasPendingWrites() {
		return
	}
	if changes := w.state.batch(); len(changes) > 0 {
		w.writer.Commit(ctx, changes...)
	}
}
