package images

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/internal/progress"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file queues and runs pulls. A pull exists only while a request waits for it.

// awaitPull attaches a request to the pull with its key, which it creates if necessary.
func (i *images) awaitPull(ctx actor.Context, req *request) {
	req.stage = pulling
	ctx.Send(req.requester, pod.ImagePulling{Name: req.name, Lacking: req.missingSecrets})
	if req.manual {
		i.scheduleProgress(ctx)
	}
	img := i.images[req.name]
	if slices.ContainsFunc(img.pulls, func(p *pull) bool { return p.key == req.key() }) {
		return
	}
	p := &pull{
		name: req.name, namespace: req.namespace, podUID: req.podUID, key: req.key(),
		auths: req.auths, logins: req.logins, entry: req.source.Entry, repair: req.manual, progress: &container.Progress{},
	}
	img.pulls = append(img.pulls, p)
	fromRegistry := p.entry.Name == ""
	// A placeholder stands for a credential provider plugin that matches the image. Plugins run only now that a
	// pull is needed.
	if fromRegistry && slices.ContainsFunc(p.auths, isPlaceholder) {
		i.resolveAndQueue(ctx, p)
	} else {
		i.queue = append(i.queue, p)
	}
}

// startPulls starts the queued pulls that have a free slot.
func (i *images) startPulls(ctx actor.Context) {
	// A pull that starts leaves the queue.
	i.queue = slices.DeleteFunc(i.queue, func(p *pull) bool {
		busy := slices.ContainsFunc(i.images[p.name].pulls, func(o *pull) bool { return o.running })
		if busy || !i.hasSlot(p.namespace) {
			return false
		}
		p.running, p.begun = true, i.work.Now()
		i.running++
		i.startPull(ctx, p)
		return true
	})
}

func (i *images) startPull(ctx actor.Context, p *pull) {
	runtime, cluster, keys := i.config.Runtime, i.config.Cluster, i.keys()
	run := func(c context.Context) (container.Image, error) { return runPull(c, runtime, cluster, keys, p) }
	p.cancel = step.Call(ctx, i.work, "pull image", step.ReportSilence(10*time.Minute).OnPod(p.podUID), run, func(ctx actor.Context, found container.Image, err error) {
		i.pulled(ctx, p, found, err)
	})
}

// runPull fetches a cluster image from other nodes. For a registry it tries the credentials in turn.
func runPull(ctx context.Context, r container.Runtime, cluster Cluster, keys *pod.Keyring, p *pull) (container.Image, error) {
	if p.entry.Name != "" {
		return cluster.Fetch(ctx, p.entry, p.progress)
	}
	pull := r.Pull
	if p.repair {
		pull = r.PullAndRepair
	}
	var failed []error
	for _, auth := range p.auths {
		attempt := ctx
		if p.usesNodeLogins(auth) {
			attempt = pod.WithMirrorLogins(ctx, keys)
		}
		found, err := pull(attempt, p.name, auth, p.progress)
		if err == nil {
			return found, nil
		}
		failed = append(failed, err)
		progress.Report(ctx) // the timeouts of many pull secrets must not add up to an overdue call
	}
	// The node can have a login for a mirror without having one for the registry.
	nodeLoginsUntried := keys != nil && !slices.ContainsFunc(p.auths, p.usesNodeLogins)
	if nodeLoginsUntried && slices.ContainsFunc(failed, isMirrorDenied) {
		found, err := pull(pod.WithMirrorLogins(ctx, keys), p.name, container.Auth{}, p.progress)
		if err == nil {
			return found, nil
		}
		// Not wrapped: a private registry denies this anonymous attempt, which must not hide a missing tag.
		failed = append(failed, errors.New("with only the node's mirror logins: "+err.Error()))
	}
	if len(failed) == 1 {
		return container.Image{}, joinErrors(p.providerErr, failed[0])
	}
	return container.Image{}, joinErrors(p.providerErr, utilerrors.NewAggregate(failed))
}

func isMirrorDenied(err error) bool { return errors.As(err, new(pod.MirrorDeniedError)) }

// pulled handles the result of a pull.
func (i *images) pulled(ctx actor.Context, p *pull, found container.Image, err error) {
	img := i.images[p.name]
	img.pulls = slices.DeleteFunc(img.pulls, func(o *pull) bool { return o == p })
	i.running--
	reply := pod.ImageFound{Name: p.name, Image: found, Asked: true, Took: i.work.Now().Sub(p.begun), Err: err}
	anyUnavailable := false
	for _, key := range slices.Sorted(maps.Keys(img.requests)) {
		switch req := img.requests[key]; {
		case req.stage == unavailable:
			anyUnavailable = true
		case req.stage != pulling || req.key() != p.key: // it does not wait for this pull
		case err == nil || req.manual:
			i.complete(ctx, req, reply)
		default:
			replyUnavailable(ctx, req, reply)
		}
	}
	if err == nil && anyUnavailable {
		img.lookup.Request(ctx)
	}
	i.forgetIfUnused(p.name)
	if err == nil {
		i.gcCheck.Request(ctx)
	}
	i.startPulls(ctx)
}

// cancelUnneededPull stops the pull that req was waiting for, unless another request is waiting for it.
func (i *images) cancelUnneededPull(req *request) {
	img := i.images[req.name]
	for _, other := range img.requests {
		if other.stage == pulling && other.key() == req.key() {
			return
		}
	}
	img.pulls = slices.DeleteFunc(img.pulls, func(p *pull) bool {
		if p.key != req.key() {
			return false
		}
		if p.resolving || p.running {
			p.cancel()
		}
		if p.running {
			i.running--
		}
		i.queue = slices.DeleteFunc(i.queue, func(o *pull) bool { return o == p })
		return true
	})
}

func (i *images) scheduleProgress(ctx actor.Context) {
	if !i.progressTimer.Pending() {
		i.progressTimer.Set(ctx, i.work, "report pull progress", progressInterval, i.reportProgress)
	}
}

// reportProgress sends the progress of manual pulls to their requesters.
func (i *images) reportProgress(ctx actor.Context) {
	for _, key := range slices.Sorted(maps.Keys(i.requests)) {
		req := i.requests[key]
		if req.stage != pulling || !req.manual {
			continue
		}
		for _, p := range i.images[req.name].pulls {
			if p.key == req.key() {
				ctx.Send(req.requester, pod.ImageStep{Name: req.name, Step: p.progress.Step()})
				i.scheduleProgress(ctx)
			}
		}
	}
}
