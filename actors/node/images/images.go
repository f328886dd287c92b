// Package images provides the images that the node's containers need. It pulls a missing image
// once for all containers that request it, and cancels a pull that is no longer needed. A cluster
// image is pulled from other nodes instead of a registry. When disk usage is high, it removes
// unused images.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     pod.FindImage pod.ProvideImage pod.PullImage pod.ImagesLoaded pod.CollectImages
//	Emits       pod.ImagePulling pod.ImageStep pod.ImageFound pod.ImagesCollected to the requester; pod.ImageFound again when an absent image appears; pod.ImagesCollected to imagecopies
//	On restart  cancels its pulls and forgets pending requests; the requesters retry
package images

import (
	"log/slog"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Config holds the actor's dependencies.
type Config struct {
	Kernel  mailbox.Kernel // the source of time, timers and background work
	Log     *slog.Logger
	Runtime container.Runtime
	Feed    Feed
	Cluster Cluster             // nil: there are no cluster images
	Copies  func() *actor.PID   // the imagecopies actor; needed only with Cluster
	GC      func() GC           // the current settings; nil: kubelet's defaults
	Keys    func() *pod.Keyring // the node's current registry credentials; nil: none

	Providers Providers      // nil: there are no credential provider plugins
	Sources   SourceRecorder // nil: renewed credentials must pull again
}

// Feed provides a pod's image pull secrets. cluster/feed implements it.
type Feed interface {
	Sources(p *corev1.Pod) (api.Sources, error)
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		i := &images{config: c, work: c.Kernel.New(), state: newState(c.gc())}
		i.gcCheck = step.Sync{Work: i.work, Name: "check image disk usage", Pass: i.survey}
		return i
	}
}

type images struct {
	state
	config        Config
	work          mailbox.Work
	gcCheck       step.Sync
	progressTimer step.Timer
}

// Receive implements [actor.Actor].
func (i *images) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		i.scheduleGC(ctx)
	case pod.FindImage:
		i.find(ctx, i.podRequest(ctx.Sender(), m))
	case pod.ProvideImage:
		i.find(ctx, i.tenantRequest(ctx.Sender(), m))
	case pod.PullImage:
		i.find(ctx, i.manualRequest(ctx.Sender(), m))
	case pod.ImagesLoaded:
		i.loaded(ctx)
	case pod.CollectImages:
		i.gcWaiters = append(i.gcWaiters, ctx.Sender())
		i.gcCheck.Request(ctx)
	case *actor.Terminated:
		i.requesterStopped(ctx, m.Who)
	case step.Continuation:
		m.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		i.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}
