// Package images provides the images that the node's containers need. It pulls a missing image
// once for all containers that request it, and cancels a pull that is no longer needed. A cluster
// image is pulled from other nodes instead of a registry. When disk usage is high, it removes
// unused images.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     pod.FindImage pod.PullImage pod.ImagesLoaded pod.CollectImages
//	Emits       pod.ImagePulling pod.ImageStep pod.ImageFound pod.ImagesCollected to the requester; pod.ImageFound again when an absent image appears; pod.ImagesCollected to imagecopies
//	On restart  cancels its pulls and forgets pending requests; the requesters retry
package images

import (
	"context"
	"log/slog"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/imagecatalog"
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

	Providers Providers // nil: there are no credential provider plugins
}

// Feed provides a pod's image pull secrets. cluster/feed implements it.
type Feed interface {
	Sources(p *corev1.Pod) (api.Sources, error)
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		return &images{config: c, work: c.Kernel.New(), state: newState(c.gc()), pulls: map[uint64]context.CancelFunc{}, lookups: map[uint64]context.CancelFunc{}}
	}
}

type images struct {
	config Config
	work   mailbox.Work
	state  state
	pulls  map[uint64]context.CancelFunc // the running pulls, by number

	lookups map[uint64]context.CancelFunc // of credentials, by the number of the pull
}

// The actor's internal messages.
type (
	looked struct { // the result of lookupImage
		name   string
		source imagecatalog.Source
		image  container.Image
		err    error
	}
	pulled struct {
		name   string
		number uint64
		image  container.Image
		err    error
	}
	stepDue   struct{}            // a progress report is due
	surveyDue struct{}            // a garbage collection check is due
	collected struct{ err error } // the unused images have been removed
)

// Receive implements [actor.Actor].
func (i *images) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		i.work.After(ctx, surveyEvery, surveyDue{})
	case pod.FindImage:
		i.apply(ctx, i.state.find(i.podRequest(ctx.Sender(), m)))
	case pod.PullImage:
		i.apply(ctx, i.state.find(i.manualRequest(ctx.Sender(), m)))
	case pod.ImagesLoaded:
		i.apply(ctx, i.state.loaded())
	case pod.CollectImages:
		i.apply(ctx, i.state.collect(ctx.Sender()))
	case looked:
		i.apply(ctx, i.state.lookupDone(m, i.work.Now()))
	case resolved:
		if _, pending := i.lookups[m.number]; pending {
			delete(i.lookups, m.number)
			i.apply(ctx, i.state.resolved(m, i.work.Now()))
		}
	case pulled:
		delete(i.pulls, m.number)
		i.apply(ctx, i.state.pulled(m, i.work.Now()))
	case stepDue:
		i.apply(ctx, i.state.reportProgress())
	case surveyDue:
		i.work.After(ctx, surveyEvery, surveyDue{})
		i.apply(ctx, i.state.checkGC())
	case survey:
		if m.err != nil {
			i.config.Log.Warn("failed to check whether image garbage collection is needed", "error", m.err)
		}
		i.state.gc = i.config.gc()
		i.apply(ctx, i.state.surveyed(m, i.work.Now()))
	case collected:
		if m.err != nil {
			i.config.Log.Warn("failed to remove unused images", "error", m.err)
		}
		if i.config.Cluster != nil {
			ctx.Send(i.config.Copies(), pod.ImagesCollected{})
		}
		i.apply(ctx, i.state.collected())
	case *actor.Terminated:
		i.apply(ctx, i.state.requesterStopped(m.Who, i.work.Now()))
	case *actor.Stopping, *actor.Restarting:
		i.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

// podRequest builds a container's request, with its pod's registry credentials.
func (i *images) podRequest(who *actor.PID, m pod.FindImage) *request {
	req := &request{requester: who, name: m.Name, namespace: m.Pod.Namespace, policy: m.Policy}
	var secrets []*corev1.Secret
	if len(m.Pod.Spec.ImagePullSecrets) > 0 {
		sources, err := i.config.Feed.Sources(m.Pod)
		if err != nil {
			panic(err) // the replica cannot be read
		}
		for _, ref := range m.Pod.Spec.ImagePullSecrets {
			if s := sources.Secrets[ref.Name]; s != nil {
				secrets = append(secrets, s)
			} else {
				req.missingSecrets = append(req.missingSecrets, ref.Name)
			}
		}
	}
	req.auths, req.secretsErr = pod.Credentials(m.Name, secrets, i.keys())
	req.auths = withProviders(req.auths, i.config.Providers, m.Name)
	return req
}

// manualRequest builds the request for a manual pull. Without credentials of its own, it uses the node's.
func (i *images) manualRequest(who *actor.PID, m pod.PullImage) *request {
	req := &request{requester: who, name: m.Name, manual: true, auths: []container.Auth{m.Auth}}
	if m.Auth == (container.Auth{}) {
		req.auths, req.secretsErr = pod.Credentials(m.Name, nil, i.keys())
		req.auths = withProviders(req.auths, i.config.Providers, m.Name)
	}
	return req
}

func (i *images) keys() *pod.Keyring {
	if i.config.Keys == nil {
		return nil
	}
	return i.config.Keys()
}

// apply executes the state machine's effects.
func (i *images) apply(ctx actor.Context, todo []effect) {
	runtime, cluster := i.config.Runtime, i.config.Cluster
	for _, e := range todo {
		switch e := e.(type) {
		case lookupImage:
			i.work.Go(ctx, func(c context.Context) any { return lookUp(c, runtime, cluster, e.name) })
		case resolve:
			providers := i.config.Providers
			p := *e.pull // a copy, because the call runs outside the actor
			i.lookups[p.number] = i.work.Go(ctx, func(c context.Context) any { return resolveCredentials(c, providers, p.name, p.number, p.auths) })
		case stopResolving:
			cancel := i.lookups[e.number]
			cancel()
			delete(i.lookups, e.number)
		case startPull:
			p := e.pull
			i.pulls[p.number] = i.work.Go(ctx, func(c context.Context) any {
				found, err := runPull(c, runtime, cluster, p)
				return pulled{p.name, p.number, found, err}
			})
		case cancelPull:
			cancel := i.pulls[e.number]
			cancel()
			delete(i.pulls, e.number)
		case send:
			ctx.Send(e.who, e.message)
		case watch:
			ctx.Watch(e.who)
		case unwatch:
			ctx.Unwatch(e.who)
		case scheduleProgress:
			i.work.After(ctx, e.after, stepDue{})
		case startSurvey:
			gc := i.config.gc()
			// The waiters have sent pod.CollectImages to have all unused images removed. protect marks the images
			// that the cluster needs although no container on this node uses them.
			pressure := len(i.state.gcWaiters) > 0
			i.work.Go(ctx, func(c context.Context) any { return takeSurvey(c, runtime).protect(c, cluster, gc, pressure) })
		case remove:
			if len(e.ids) > 0 {
				i.config.Log.Info("disk usage is high, removing unused images", "images", e.ids, "bytes", e.bytes)
			}
			if e.shortfall > 0 {
				i.config.Log.Warn("disk usage is high, and no more images can be removed", "lacking", e.shortfall)
			}
			i.work.Go(ctx, func(c context.Context) any { return collected{removeImages(c, runtime, e.ids)} })
		}
	}
}

// runPull fetches a cluster image from other nodes. For a registry it tries the credentials in turn.
func runPull(ctx context.Context, r container.Runtime, cluster Cluster, p *pull) (container.Image, error) {
	if p.entry.Name != "" {
		return cluster.Fetch(ctx, p.entry, p.progress)
	}
	pull := r.Pull
	if p.repair {
		pull = r.PullAndRepair
	}
	var failed []error
	for _, auth := range p.auths {
		found, err := pull(ctx, p.name, auth, p.progress)
		if err == nil {
			return found, nil
		}
		failed = append(failed, err)
	}
	if len(failed) == 1 {
		return container.Image{}, joinErrors(p.providerErr, failed[0])
	}
	return container.Image{}, joinErrors(p.providerErr, utilerrors.NewAggregate(failed))
}
