// Package volumes mounts and unmounts pod volumes, one operation at a time for each pod.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     pod.Mount pod.Unmount pod.Volumes
//	Emits       pod.Mounted pod.Unmounted pod.VolumesOf to the requester
//	On restart  forgets pending requests; the requesters retry
package volumes

import (
	"context"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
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
	Kernel mailbox.Kernel // provides the clock, timers and background calls
	Port   Port
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		return &volumes{config: c, work: c.Kernel.New(), queues: map[types.UID][]step{}, refreshes: map[types.UID]refresh{}}
	}
}

type volumes struct {
	config    Config
	work      mailbox.Work
	queues    map[types.UID][]step  // by pod; the first step is running
	refreshes map[types.UID]refresh // pods whose files expire
	rounds    uint64                // numbers the refresh timers, to detect outdated ones
}

// refresh is a scheduled repetition of a pod's last setup.
type refresh struct {
	step
	round  uint64
	cancel context.CancelFunc // of the timer
}

// step is one setup or teardown.
type step struct {
	requester *actor.PID
	pod       *corev1.Pod // nil: tear down
	sources   api.Sources
}

// Results of the Port's calls, and the refresh timer.
type (
	mounted struct {
		uid   types.UID
		paths pod.VolumePaths
		err   error
	}
	unmounted struct {
		uid types.UID
		err error
	}
	listed struct {
		requester *actor.PID
		uids      []types.UID
		err       error
	}
	aged struct { // a pod's expiring files, such as tokens, must be refreshed
		uid   types.UID
		round uint64
	}
)

// Receive implements [actor.Actor].
func (v *volumes) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case pod.Mount:
		v.enqueue(ctx, m.Pod.UID, step{requester: ctx.Sender(), pod: m.Pod, sources: m.Sources})
	case pod.Unmount:
		v.enqueue(ctx, m.UID, step{requester: ctx.Sender()})
	case aged:
		// A refresh behind another step would restore older files or removed volumes. A setup sets a new timer.
		if a, ok := v.refreshes[m.uid]; ok && a.round == m.round && len(v.queues[m.uid]) == 0 {
			v.enqueue(ctx, m.uid, step{pod: a.pod, sources: a.sources})
		}
	case mounted:
		v.scheduleRefresh(ctx, m.uid)
		v.finishStep(ctx, m.uid, pod.Mounted{UID: m.uid, Volumes: m.paths, Err: m.err})
	case unmounted:
		v.cancelRefresh(m.uid)
		v.finishStep(ctx, m.uid, pod.Unmounted{UID: m.uid, Err: m.err})
	case pod.Volumes:
		v.list(ctx, ctx.Sender())
	case listed:
		ctx.Send(m.requester, pod.VolumesOf{UIDs: m.uids, Err: m.err})
	case *actor.Stopping, *actor.Restarting:
		v.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

// scheduleRefresh sets the timer for rewriting a pod's expiring files.
func (v *volumes) scheduleRefresh(ctx actor.Context, uid types.UID) {
	v.cancelRefresh(uid)
	wait, expires := v.config.Port.Again(uid)
	if !expires || len(v.queues[uid]) == 0 {
		return
	}
	v.rounds++
	setup := v.queues[uid][0]                                    // the step that has just finished
	cancel := v.work.AfterOrStep(ctx, wait, aged{uid, v.rounds}) // also fires if the wall clock jumps
	v.refreshes[uid] = refresh{step: setup, round: v.rounds, cancel: cancel}
}

func (v *volumes) cancelRefresh(uid types.UID) {
	if a, ok := v.refreshes[uid]; ok {
		a.cancel()
		delete(v.refreshes, uid)
	}
}

func (v *volumes) enqueue(ctx actor.Context, uid types.UID, s step) {
	v.queues[uid] = append(v.queues[uid], s)
	if len(v.queues[uid]) == 1 { // no other step of this pod is running
		v.startStep(ctx, uid)
	}
}

func (v *volumes) startStep(ctx actor.Context, uid types.UID) {
	port, s := v.config.Port, v.queues[uid][0]
	v.work.Go(ctx, func(c context.Context) any {
		if s.pod == nil {
			return unmounted{uid, port.Teardown(c, uid)}
		}
		paths, err := port.Setup(c, s.pod, s.sources)
		return mounted{uid, paths, err}
	})
}

// finishStep replies to the requester of a pod's running step, and starts the next.
func (v *volumes) finishStep(ctx actor.Context, uid types.UID, reply any) {
	q := v.queues[uid]
	if len(q) == 0 {
		return
	}
	if q[0].requester != nil {
		ctx.Send(q[0].requester, reply)
	}
	q = q[1:]
	if len(q) == 0 {
		delete(v.queues, uid)
		return
	}
	v.queues[uid] = q
	v.startStep(ctx, uid)
}

func (v *volumes) list(ctx actor.Context, requester *actor.PID) {
	port := v.config.Port
	v.work.Go(ctx, func(c context.Context) any {
		uids, err := port.Pods(c)
		return listed{requester, uids, err}
	})
}
