// Package eviction evicts pods before the node runs out of memory, disk space, inodes or PIDs. It evicts
// one pod at a time, and spares pods that use too little to relieve the pressure. Under disk pressure,
// unused images are removed before any pod is evicted.
//
// For memory or PIDs, a pod whose containers keep their files is restarted in place instead.
//
// A pod that exceeds its own ephemeral storage limit is evicted even if the node has no pressure.
//
// See https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     pod.ImagesCollected *command.Committed writer.Retry
//	Emits       pod.CollectImages to images, *command.Commit to the registry, pod.Note pod.Relieve to pods
//	On restart  measures again
package eviction

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Config holds the actor's dependencies.
type Config struct {
	Kernel   mailbox.Kernel // the source of time, timers and background work
	Log      *slog.Logger
	Registry func() *actor.PID // the actor that receives writes
	Images   func() *actor.PID // the images actor
	Pods     func() *actor.PID // the pods actor, which writes Events
	Feed     Feed
	Runtime  container.Runtime
	Host     Host
	Disk     Disk
	Layers   Layers            // may be nil
	Evicted  func(*corev1.Pod) // counts evictions; may be nil
}

// Feed lists this node's pods. cluster/feed implements it.
type Feed interface {
	Pods() ([]*corev1.Pod, uint64, error)
}

// Host reports the free resources. runtime/host implements it.
type Host interface {
	Facts(ctx context.Context) (host.Facts, error)
}

// Disk measures a pod's files. runtime/poddir implements it.
type Disk interface {
	Used(ctx context.Context, uid types.UID) (pod.Files, error)
}

// Layers measures a container's writable layer. runtime/ctrd implements it.
type Layers interface {
	LayerUsage(ctx context.Context, id string) (bytes, inodes int64, err error)
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		work := c.Kernel.New()
		return &eviction{config: c, work: work, writer: writer.New(c.Registry, work), state: newState()}
	}
}

type eviction struct {
	config    Config
	work      mailbox.Work
	writer    *writer.Writer
	state     state
	nextCheck step.Timer
}

// Receive implements [actor.Actor].
func (e *eviction) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		e.scheduleCheck(ctx, checkInterval)
	case pod.ImagesCollected:
		e.state.gcPending = false
		e.check(ctx)
	case step.Continuation:
		m.Run(ctx)
	case *command.Committed:
		e.committed(ctx, m)
	case writer.Retry:
		e.writer.Retry(ctx, m)
	case *actor.Stopping, *actor.Restarting:
		e.work.Cancel()
	case *actor.DeadLetterResponse:
		e.writer.Unheard(ctx, m)
	default:
		supervise.Unknown(ctx)
	}
}

func (e *eviction) check(ctx actor.Context) {
	step.Call(ctx, e.work, "read free resources", step.ReportAfter(time.Minute), e.config.Host.Facts, e.handleHostFacts)
}

func (e *eviction) scheduleCheck(ctx actor.Context, d time.Duration) {
	e.nextCheck.Set(ctx, e.work, "check node pressure", d, e.check)
}

func (e *eviction) handleHostFacts(ctx actor.Context, facts host.Facts, err error) {
	if err != nil { // the machine actor reports the error
		e.scheduleCheck(ctx, checkInterval)
		return
	}
	nextCheck := e.state.observe(facts)
	e.scheduleCheck(ctx, nextCheck)
	if e.writer.Busy() {
		return // an eviction is being written; the next check continues
	}
	c := e.config
	pods := e.pods()
	now := e.work.Now()
	if e.state.startImageGC(now) {
		c.Log.Warn("disk is nearly full, removing unused images",
			slog.Int64("free_bytes", facts.StorageFree), slog.Int64("needed_bytes", host.StorageLeast(facts.Storage)),
			slog.Int64("free_inodes", facts.InodesFree))
		ctx.Request(c.Images(), pod.CollectImages{})
	}
	for _, what := range []corev1.ResourceName{memory, processes, disk, inodes} {
		if suspects := e.state.podsToMeasure(what, pods, now); len(suspects) > 0 {
			e.measure(ctx, what, suspects, len(suspects) == len(pods))
		}
	}
}

func (e *eviction) pods() []*corev1.Pod {
	all, _, err := e.config.Feed.Pods()
	if err != nil {
		panic(fmt.Errorf("read the pods of this node: %w", err))
	}
	return all
}

func (e *eviction) measure(ctx actor.Context, what corev1.ResourceName, pods []*corev1.Pod, allPods bool) {
	config := e.config
	measure := func(c context.Context) (map[types.UID]podUsage, error) { return config.measure(c, what, pods) }
	step.Call(ctx, e.work, "measure pod usage", step.ReportAfter(10*time.Minute), measure, func(ctx actor.Context, used map[types.UID]podUsage, err error) {
		e.state.supplies[what].measuring = false
		if err != nil {
			config.Log.Warn("failed to measure the resource usage of pods", slog.Any("resource", what), slog.Any("error", err))
		}
		e.evict(ctx, measured{resource: what, allPods: allPods, used: used})
	})
}

// evict evicts or restarts the pods that a measurement calls for, if any.
func (e *eviction) evict(ctx actor.Context, m measured) {
	if e.writer.Busy() {
		return // a later check measures again
	}
	var changes []command.Change
	for _, v := range e.state.selectVictims(m, e.pods(), e.work.Now()) {
		if v.restartMessage != "" {
			e.restart(ctx, v, m.resource)
			continue
		}
		p := v.Pod
		e.config.Log.Warn("evicting pod", slog.String("namespace", p.Namespace), slog.String("pod", p.Name), slog.String("why", p.Status.Message))
		changes = append(changes, command.Change{Op: command.Status, Key: api.KeyOf(p), UID: p.UID, Object: p})
	}
	if len(changes) > 0 {
		e.writer.Commit(ctx, changes...)
	}
}

func (e *eviction) restart(ctx actor.Context, v victim, what corev1.ResourceName) {
	e.config.Log.Warn("restarting pod", slog.String("namespace", v.Namespace), slog.String("pod", v.Name), slog.String("why", v.restartMessage))
	ctx.Send(e.config.Pods(), pod.Relieve{UID: v.UID, Resource: what})
	ctx.Send(e.config.Pods(), pod.Note{Type: corev1.EventTypeWarning, Reason: reasonRestarted, Message: v.restartMessage, Pod: v.Pod, At: e.work.Now()})
}

func (e *eviction) committed(ctx actor.Context, c *command.Committed) {
	done, results, refused, ok := e.writer.Committed(ctx, c)
	if !ok {
		return
	}
	for i, change := range done.Changes {
		err := refused
		if err == nil {
			err = results[i].Err
		}
		if err != nil {
			e.config.Log.Warn("failed to evict pod", slog.Any("error", err)) // the next check retries
			continue
		}
		p := change.Object.(*corev1.Pod)
		if e.config.Evicted != nil {
			e.config.Evicted(p)
		}
		ctx.Send(e.config.Pods(), pod.Note{
			Type: corev1.EventTypeWarning, Reason: api.ReasonEvicted, Message: p.Status.Message, Pod: p, At: e.work.Now(),
		})
	}
}
