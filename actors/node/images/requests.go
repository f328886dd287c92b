package images

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file serves requests for images. A request is first looked up on the node, and then either answered or
// attached to a pull. A cluster image is one that was pushed to the cluster's own catalog; it is fetched from
// other nodes.

// podRequest builds a container's request, with its pod's registry credentials.
func (i *images) podRequest(who *actor.PID, m pod.FindImage) *request {
	var missing []string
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
				missing = append(missing, ref.Name)
			}
		}
	}
	req := i.tenantRequest(who, pod.ProvideImage{Name: m.Name, Policy: m.Policy, Namespace: m.Pod.Namespace, Secrets: secrets})
	req.podUID = m.Pod.UID
	req.missingSecrets = missing
	req.clusterOnly = slices.Contains(dockercompat.PinnedImages(m.Pod.Annotations), m.Name)
	return req
}

// tenantRequest builds a request that has a pod's access to images.
func (i *images) tenantRequest(who *actor.PID, m pod.ProvideImage) *request {
	req := &request{requester: who, name: m.Name, namespace: m.Namespace, policy: m.Policy}
	i.setCredentials(req, m.Secrets)
	return req
}

// manualRequest builds the request for a manual pull. Without credentials of its own, it uses the node's.
func (i *images) manualRequest(who *actor.PID, m pod.PullImage) *request {
	req := &request{requester: who, name: m.Name, manual: true, auths: []container.Auth{m.Auth}}
	if m.Auth == (container.Auth{}) {
		i.setCredentials(req, nil)
	}
	return req
}

// setCredentials gives a request the credentials of secrets, the node and its providers.
func (i *images) setCredentials(req *request, secrets []*corev1.Secret) {
	keys := i.keys()
	req.auths, req.secretsErr = pod.Credentials(req.name, secrets, keys)
	req.auths = withProviders(req.auths, i.config.Providers, req.name)
	req.logins = findLogins(req, secrets, keys)
}

func (i *images) keys() *pod.Keyring {
	if i.config.Keys == nil {
		return nil
	}
	return i.config.Keys()
}

// find handles a request. It replaces an earlier request from the same actor.
func (i *images) find(ctx actor.Context, req *request) {
	if old := i.requests[req.requester.String()]; old != nil {
		if old.stage == pulling && req.repeats(old) {
			return // a retry during a long pull
		}
		i.removeRequest(ctx, old)
		i.forgetIfUnused(old.name)
	}
	img := i.images[req.name]
	if img == nil {
		img = &image{requests: map[string]*request{}}
		name := req.name
		img.lookup = step.Sync{Work: i.work, Name: "look up image", Pass: func(ctx actor.Context) { i.startLookup(ctx, name) }}
		i.images[name] = img
	}
	requester := req.requester.String()
	img.requests[requester] = req
	i.requests[requester] = req
	ctx.Watch(req.requester)
	img.lookup.Request(ctx)
}

// repeats reports whether the request is for the same pull as old.
func (a *request) repeats(old *request) bool {
	return a.name == old.name && a.manual == old.manual && a.credentials() == old.credentials()
}

// loaded handles an import or a change of the cluster images.
func (i *images) loaded(ctx actor.Context) {
	for _, name := range slices.Sorted(maps.Keys(i.images)) {
		i.images[name].lookup.Request(ctx)
	}
	i.gcCheck.Request(ctx)
}

// startLookup queries the runtime, once for all waiting requests.
func (i *images) startLookup(ctx actor.Context, name string) {
	if img := i.images[name]; len(img.requests) == 0 { // the previous lookup has served them
		img.lookup.Done(ctx, step.NoPoll)
		return
	}
	runtime, cluster := i.config.Runtime, i.config.Cluster
	look := func(c context.Context) looked { return lookUp(c, runtime, cluster, name) }
	step.Do(ctx, i.work, "look up image", step.CancelAfter(2*time.Minute), look, i.lookupDone)
}

// lookupDone handles the result of a lookup.
func (i *images) lookupDone(ctx actor.Context, m looked) {
	img := i.images[m.name]
	for _, key := range slices.Sorted(maps.Keys(img.requests)) {
		req := img.requests[key]
		if !req.manual && req.source != m.source {
			i.redirect(req, m.source)
		}
		switch {
		case req.stage == looking:
			i.replyOrPull(ctx, req, m)
		case req.stage == unavailable && m.err == nil && usable(req, m.image):
			i.complete(ctx, req, pod.ImageFound{Name: m.name, Image: m.image})
		}
	}
	img.lookup.Done(ctx, step.NoPoll)
	i.forgetIfUnused(m.name)
	i.startPulls(ctx)
}

// redirect starts a request over, because its name was pushed, pushed again or removed.
func (i *images) redirect(req *request, source imagecatalog.Source) {
	if req.stage == pulling {
		req.stage = looking // first, so that req does not count as waiting for the pull
		i.cancelUnneededPull(req)
	}
	req.stage, req.source = looking, source
}

// replyOrPull replies to a request or queues a pull, depending on the result of the lookup.
// Asked in a reply makes the requester treat an error as a failed pull.
func (i *images) replyOrPull(ctx actor.Context, req *request, m looked) {
	switch {
	case !req.manual && m.err == nil && usable(req, m.image):
		i.complete(ctx, req, pod.ImageFound{Name: req.name, Image: m.image})
	case m.err != nil && !errors.Is(m.err, container.ErrNotFound):
		i.complete(ctx, req, pod.ImageFound{Name: req.name, Err: m.err})
	case req.source.Name != "": // a cluster image: neither the pull policy nor credentials apply
		i.awaitPull(ctx, req)
	case req.source.OtherArchs != "":
		replyUnavailable(ctx, req, pod.ImageFound{Name: req.name, Asked: true, Err: wrongArchitecture(req.name, req.source)})
	case req.clusterOnly:
		replyUnavailable(ctx, req, pod.ImageFound{Name: req.name, Asked: true, Err: errNoClusterImage})
	case req.policy == corev1.PullNever:
		replyUnavailable(ctx, req, pod.ImageFound{Name: req.name, Err: container.ErrNotFound})
	case isID(req.name):
		replyUnavailable(ctx, req, pod.ImageFound{Name: req.name, Asked: true, Err: errPullByID})
	case req.secretsErr != nil:
		ctx.Send(req.requester, pod.ImagePulling{Name: req.name, Lacking: req.missingSecrets})
		replyUnavailable(ctx, req, pod.ImageFound{Name: req.name, Asked: true, Err: req.secretsErr})
	default:
		req.repairs = req.manual && m.err == nil
		i.awaitPull(ctx, req)
	}
}

// replyUnavailable replies with an error, and keeps the request in case the image appears.
func replyUnavailable(ctx actor.Context, req *request, reply pod.ImageFound) {
	req.stage = unavailable
	ctx.Send(req.requester, reply)
}

// complete sends the final reply to a request, and removes the request.
func (i *images) complete(ctx actor.Context, req *request, reply pod.ImageFound) {
	if reply.Err == nil {
		i.lastUsed[reply.Image.ID] = i.work.Now() // a container is about to use it
		i.recordSources(ctx, req, reply.Image)
	}
	req.stage = unavailable // so that removeRequest cancels no pull
	ctx.Send(req.requester, reply)
	i.removeRequest(ctx, req)
}

// removeRequest drops a request, and cancels a pull that no other request needs.
func (i *images) removeRequest(ctx actor.Context, req *request) {
	img, key := i.images[req.name], req.requester.String()
	delete(img.requests, key)
	delete(i.requests, key)
	ctx.Unwatch(req.requester)
	if req.stage == pulling {
		i.cancelUnneededPull(req)
	}
}

// requesterStopped drops the request of an actor that has terminated.
func (i *images) requesterStopped(ctx actor.Context, who *actor.PID) {
	req := i.requests[who.String()]
	if req == nil {
		return
	}
	i.removeRequest(ctx, req)
	i.forgetIfUnused(req.name)
	i.startPulls(ctx)
}
