// Package volumes mounts and unmounts pod volumes, one operation at a time for each pod.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     pod.Mount pod.Unmount pod.Volumes shutdown.Unmount shutdown.AwaitVolumes
//	Emits       pod.Mounted pod.Unmounted pod.VolumesOf shutdown.Unmounted shutdown.VolumesAwaited to the requester
//	On restart  forgets pending requests; the requesters retry
package volumes

import (
	"context"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Port sets volumes up. Every method may be called again after a crash at any
// point.
type Port interface {
	// Setup prepares the pod's volumes, writes their files from the sources, and returns their locations, even if
	// some volumes fail.
	Setup(ctx context.Context, p *corev1.Pod, s api.Sources) (pod.VolumePaths, error)
	// Teardown removes a pod's volumes. An unknown pod is not an error.
	Teardown(ctx context.Context, uid types.UID) error
	// Pods lists the pods that have volumes.
	Pods(ctx context.Context) ([]types.UID, error)
	// Again returns the time until a pod's files must be refreshed even if their sources do not change; false means
	// never.
	Again(uid types.UID) (time.Duration, bool)
}

// Config holds the actor's dependencies.
type Config struct {
	Kernel   mailbox.Kernel // provides the clock, timers and background calls
	Port     Port
	External External // may be nil
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		return &volumes{config: c, work: c.Kernel.New(), queues: map[types.UID][]operation{}, refreshes: map[types.UID]context.CancelFunc{}}
	}
}

type volumes struct {
	config    Config
	work      mailbox.Work
	queues    map[types.UID][]operation        // by pod; the first is running
	refreshes map[types.UID]context.CancelFunc // the timers of idle pods whose files expire
}

// operation is one setup or teardown.
type operation struct {
	requester *actor.PID
	pod       *corev1.Pod // nil: tear down
	sources   api.Sources
}

// Receive implements [actor.Actor].
func (v *volumes) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case pod.Mount:
		v.enqueue(ctx, m.Pod.UID, operation{requester: ctx.Sender(), pod: m.Pod, sources: m.Sources})
	case pod.Unmount:
		v.enqueue(ctx, m.UID, operation{requester: ctx.Sender()})
	case pod.Volumes:
		v.list(ctx, ctx.Sender())
	case shutdown.Unmount:
		v.unmountExternal(ctx, ctx.Sender(), m.UID)
	case shutdown.AwaitVolumes:
		v.awaitExternal(ctx, ctx.Sender(), m)
	case step.Continuation:
		m.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		v.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

// enqueue also cancels the pod's refresh, which would restore older files or removed volumes after op.
func (v *volumes) enqueue(ctx actor.Context, uid types.UID, op operation) {
	if cancel, scheduled := v.refreshes[uid]; scheduled {
		cancel()
		delete(v.refreshes, uid)
	}
	v.queues[uid] = append(v.queues[uid], op)
	if len(v.queues[uid]) == 1 { // no other operation of this pod is running
		v.start(ctx, uid)
	}
}

func (v *volumes) start(ctx actor.Context, uid types.UID) {
	port, op := v.config.Port, v.queues[uid][0]
	// Never cancelled: an operation can include a file system check, or a change of all files' ownership.
	deadline := step.ReportAfter(2 * time.Minute).OnPod(uid)
	if op.pod == nil {
		teardown := func(c context.Context) error { return port.Teardown(c, uid) }
		step.Do(ctx, v.work, "unmount volumes", deadline, teardown, func(ctx actor.Context, err error) {
			v.finish(ctx, uid, pod.Unmounted{UID: uid, Err: err})
		})
		return
	}
	setup := func(c context.Context) (pod.VolumePaths, error) { return port.Setup(c, op.pod, op.sources) }
	step.Call(ctx, v.work, "mount volumes", deadline, setup, func(ctx actor.Context, paths pod.VolumePaths, err error) {
		v.finish(ctx, uid, pod.Mounted{UID: uid, Volumes: paths, Err: err})
	})
}

// finish replies to the requester of a pod's running operation, and starts the next.
func (v *volumes) finish(ctx actor.Context, uid types.UID, reply any) {
	finished, waiting := v.queues[uid][0], v.queues[uid][1:]
	if finished.requester != nil {
		ctx.Send(finished.requester, reply)
	}
	if len(waiting) > 0 {
		v.queues[uid] = waiting
		v.start(ctx, uid)
		return
	}
	delete(v.queues, uid)
	if finished.pod != nil {
		v.scheduleRefresh(ctx, uid, finished)
	}
}

// scheduleRefresh repeats a pod's last setup before its files, such as tokens, expire.
func (v *volumes) scheduleRefresh(ctx actor.Context, uid types.UID, setup operation) {
	wait, expires := v.config.Port.Again(uid)
	if !expires {
		return
	}
	setup.requester = nil
	v.refreshes[uid] = step.AfterOrClockStep(ctx, v.work, "refresh volumes", wait, func(ctx actor.Context) {
		v.enqueue(ctx, uid, setup)
	})
}

func (v *volumes) list(ctx actor.Context, requester *actor.PID) {
	step.Call(ctx, v.work, "list volumes", step.ReportAfter(2*time.Minute), v.config.Port.Pods, func(ctx actor.Context, uids []types.UID, err error) {
		ctx.Send(requester, pod.VolumesOf{UIDs: uids, Err: err})
	})
}
