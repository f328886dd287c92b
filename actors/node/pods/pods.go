// Package pods runs one pod worker for each pod that is bound to this node. It rejects pods that
// do not fit the node, removes orphaned containers and sandboxes, and writes the pod workers'
// status reports to the registry in batches. When the host shuts down, it stops the pods in order
// of priority.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     *command.Synced *command.Committed writer.Retry container.Event pod.Hello pod.Report pod.Note pod.Relieve pod.Ended pod.VolumesOf pod.Unmounted shutdown.Request shutdown.PodStopped shutdown.VolumesAwaited supervise.Suspended
//	Emits       *command.Sync *command.Commit to the registry; pod.Volumes pod.Unmount shutdown.AwaitVolumes to volumes; to its children pod.Keep pod.Desired pod.Look pod.Written pod.Relieve container.Event shutdown.StopPod; shutdown.Progress to the requester
//	On restart  its children stop; it waits for its earlier writes to settle, unless there is no leader, and reads the feed and the runtime again; its new children adopt the running containers
package pods

import (
	"cmp"
	"fmt"
	"log/slog"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/children"
	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// New returns the actor's producer. Spawn it as a supervise.Family.
func New(c Config) actor.Producer {
	c.Sweep = cmp.Or(c.Sweep, sweepEvery)
	return func() actor.Actor {
		work := c.Kernel.New()
		w := &workers{config: c, work: work, writer: writer.New(c.Registry, work), state: newState(c.Node)}
		w.relist = step.Sync{Work: work, Name: "retry listing", Pass: w.list, RetryMin: listRetryMin, RetryMax: listRetryMax}
		w.nodeWatch = follow.Node{Feed: c.Feed, Changed: w.readNode}
		w.confinement = c.Confinement
		w.podWatch = follow.Changes[feed.Change]{What: "the pods of node " + c.Node, Begin: w.follow, Apply: w.changed}
		return w
	}
}

type workers struct {
	state
	config      Config
	work        mailbox.Work
	writer      *writer.Writer
	podWatch    follow.Changes[feed.Change]
	started     bool
	nodeWatch   follow.Node
	unsubscribe func()
	children    children.Table[types.UID]
	relist      step.Sync // lists the containers, sandboxes and pod directories
}

// Receive implements [actor.Actor].
func (w *workers) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		w.writer.Sync(ctx)
		step.After(ctx, w.work, "start without a leader", writer.Alone, w.begin)
	case *command.Synced:
		if w.writer.Synced() {
			w.begin(ctx)
			w.flush(ctx)
		}
	case *command.Committed:
		w.commitDone(ctx, m)
	case writer.Retry:
		w.writer.Retry(ctx, m)
	case follow.Woken:
		w.podWatch.Read(ctx, m)
		w.nodeWatch.Read(ctx, m)
	case container.Event:
		w.runtimeEvent(ctx, m)
	case step.Continuation:
		m.Run(ctx)
	case pod.Hello: // a pod's worker has started or restarted
		w.readNode(ctx)
		w.hello(ctx, w.children.Sender(ctx), m.Instance)
	case supervise.Suspended:
		if uid, ok := w.children.Key(m.Child); ok {
			w.suspended(ctx, uid)
		}
	case pod.Report:
		w.reported(ctx, m)
	case pod.Note:
		w.recordEvent(ctx, m)
	case pod.Relieve:
		if e := w.entries[m.UID]; e != nil && e.listening() {
			w.children.Send(ctx, m.UID, m)
		}
	case pod.Ended:
		w.cleanedUp(ctx, m.UID)
	case pod.VolumesOf:
		w.unmountOrphans(ctx, m)
	case pod.Unmounted:
		if m.Err != nil {
			w.config.Log.Warn("failed to unmount orphaned volumes", slog.String("pod", string(m.UID)), slog.Any("error", m.Err))
		}
	case shutdown.Request:
		ctx.Respond(w.shutDown(ctx, m))
	case shutdown.VolumesAwaited:
		w.volumesAwaited(m)
	case shutdown.PodStopped:
		w.podStopped(w.children.Sender(ctx))
	case *actor.Terminated:
		if uid, ok := w.children.Remove(m.Who); ok {
			w.workerStopped(ctx, uid)
		}
	case *actor.Stopping, *actor.Restarting:
		w.close()
	case *actor.DeadLetterResponse: // requests to other actors are retried anyway
		w.writer.Unheard(ctx, m)
	default:
		supervise.Unknown(ctx)
	}
}

func (w *workers) close() {
	w.children.Close()
	w.work.Cancel()
	w.podWatch.Close()
	w.nodeWatch.Close()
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
	w.readNode(ctx)
	w.podWatch.Follow(ctx)
	w.sweep(ctx)
}

// readNode reads the Node for its allocatable resources. It must precede admission, because a pod may have been
// scheduled on the basis of a very recent update.
func (w *workers) readNode(ctx actor.Context) {
	if !w.started {
		return // the message was for a previous instance
	}
	if node := w.nodeWatch.Get(ctx); node != nil && node != w.node {
		w.nodeChanged(ctx, node)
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
		w.replaceAll(ctx, all)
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
			w.podChanged(ctx, w.change(c))
			continue
		}
		// The change is of an object that pods reference, such as a ConfigMap.
		for _, p := range w.readersOf(c.Source) {
			w.sourcesChanged(ctx, p.UID, w.sources(p))
		}
	}
}
