package images

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file is the images actor's state machine. A request is first looked up on the node, and then either
// answered or attached to a pull. A cluster image is one that was pushed to the cluster's own catalog; it is
// fetched from other nodes.

const (
	pullsMax         = 4                      // concurrent pulls
	progressInterval = 250 * time.Millisecond // between progress reports
)

// stage is the progress of a request.
type stage uint8

const (
	looking     stage = iota // the image is being looked up in the runtime
	pulling                  // waits for a pull
	unavailable              // the requester got an error, and is notified if the image appears
)

// request is one actor's request for an image.
type request struct {
	requester      *actor.PID
	name           string
	namespace      string // of the pod; empty for a manual pull
	policy         corev1.PullPolicy
	manual         bool             // always pulls, and gets progress reports
	repairs        bool             // a manual pull of an image that is present; a pod's pull would not repair it
	auths          []container.Auth // to be tried in turn
	missingSecrets []string         // image pull secrets that do not exist
	secretsErr     error            // from parsing the secrets
	stage          stage
	source         imagecatalog.Source // the name's catalog record at the last lookup, with Name set for a cluster image; zero for a manual pull
}

// key is equal for requests that can share a pull.
func (a *request) key() string {
	switch {
	case a.source.Name != "":
		return a.source.Manifest.String()
	case a.repairs:
		return a.credentials() + " repair"
	}
	return a.credentials()
}

func (a *request) credentials() string {
	var all []string
	for _, auth := range a.auths {
		all = append(all, auth.Fingerprint())
	}
	return strings.Join(all, ",")
}

// image holds the requests for one image name.
type image struct {
	lookingUp   bool // a lookup is in flight
	lookupAgain bool // another lookup must follow, because its result may be outdated
	requests    map[string]*request
	pulls       []*pull // one per key; they run one at a time, so later ones reuse the layers
}

// pull is a running or queued image pull.
type pull struct {
	number    uint64
	name      string
	namespace string // of the first request
	key       string // see request.key
	auths     []container.Auth
	entry     imagecatalog.Entry // set for a cluster image
	repair    bool
	running   bool
	begun     time.Time
	progress  *container.Progress

	resolving   bool  // it waits for credential providers, and is not queued yet
	providerErr error // is reported if the pull fails
}

// state tracks requests and pulls. Only the runtime knows which images are present.
type state struct {
	images            map[string]*image
	requests          map[string]*request // by the requester's PID
	queue             []*pull             // the waiting pulls, in order
	running           int
	lastPullNumber    uint64 // the number of the latest pull
	progressScheduled bool   // a progress report is scheduled

	gc          GC
	lastUsed    map[string]time.Time // when an image was last seen in use, by ID
	surveying   bool
	surveyAgain bool         // another garbage collection check must follow the running one
	gcWaiters   []*actor.PID // actors that wait for the removal of all unused images
}

func newState(gc GC) state {
	return state{images: map[string]*image{}, requests: map[string]*request{}, gc: gc.orDefault(), lastUsed: map[string]time.Time{}}
}

// effect is an action that the state machine returns for the actor to execute.
type effect interface{ effect() }

type (
	lookupImage struct{ name string } // look the image up in the runtime
	startPull   struct{ pull *pull }
	cancelPull  struct{ number uint64 }
	send        struct {
		who     *actor.PID
		message any
	}
	watch            struct{ who *actor.PID }
	unwatch          struct{ who *actor.PID }
	scheduleProgress struct{ after time.Duration } // schedule the next progress report
	startSurvey      struct{}                      // check whether garbage collection is needed
	remove           struct{ collection }

	resolve       struct{ pull *pull } // query the credential providers
	stopResolving struct{ number uint64 }
)

func (lookupImage) effect()      {}
func (startPull) effect()        {}
func (cancelPull) effect()       {}
func (send) effect()             {}
func (watch) effect()            {}
func (unwatch) effect()          {}
func (scheduleProgress) effect() {}
func (startSurvey) effect()      {}
func (remove) effect()           {}

func (resolve) effect()       {}
func (stopResolving) effect() {}

// find handles a request. It replaces an earlier request from the same actor.
func (s *state) find(req *request) []effect {
	var todo []effect
	if old := s.requests[req.requester.String()]; old != nil {
		if old.stage == pulling && old.name == req.name && old.manual == req.manual && old.credentials() == req.credentials() {
			return nil // a retry during a long pull
		}
		todo = s.removeRequest(old)
		s.forgetIfUnused(old.name)
	}
	img := s.images[req.name]
	if img == nil {
		img = &image{requests: map[string]*request{}}
		s.images[req.name] = img
	}
	requester := req.requester.String()
	img.requests[requester] = req
	s.requests[requester] = req
	todo = append(todo, watch{req.requester})
	return append(todo, s.startLookup(req.name)...)
}

// startLookup queries the runtime, once for all waiting requests.
func (s *state) startLookup(name string) []effect {
	img := s.images[name]
	if img.lookingUp {
		img.lookupAgain = true
		return nil
	}
	img.lookingUp = true
	return []effect{lookupImage{name}}
}

// loaded handles an import or a change of the cluster images.
func (s *state) loaded() []effect {
	var todo []effect
	for _, name := range slices.Sorted(maps.Keys(s.images)) {
		todo = append(todo, s.startLookup(name)...)
	}
	return append(todo, s.checkGC()...)
}

// checkGC starts a garbage collection check.
func (s *state) checkGC() []effect {
	if s.surveying {
		s.surveyAgain = true
		return nil
	}
	s.surveying = true
	return []effect{startSurvey{}}
}

// surveyed removes images if the survey calls for it.
func (s *state) surveyed(v survey, now time.Time) []effect {
	if v.err == nil {
		// A shortfall is space that should be freed but cannot be. It gets the effect even without an image to remove,
		// so that the actor logs a warning.
		if c := s.selectGarbage(v, now); len(c.ids) > 0 || c.shortfall > 0 {
			return []effect{remove{c}}
		}
	}
	return s.collected()
}

// collected completes a garbage collection check.
func (s *state) collected() []effect {
	s.surveying = false
	if s.surveyAgain {
		s.surveyAgain = false
		return s.checkGC()
	}
	var todo []effect
	for _, who := range s.gcWaiters {
		todo = append(todo, send{who, pod.ImagesCollected{}})
	}
	s.gcWaiters = nil
	return todo
}

// collect removes all eligible images, and then notifies who.
func (s *state) collect(who *actor.PID) []effect {
	s.gcWaiters = append(s.gcWaiters, who)
	return s.checkGC()
}

// lookupDone handles the result of a lookup.
func (s *state) lookupDone(m looked, now time.Time) []effect {
	img := s.images[m.name]
	if img == nil {
		return nil
	}
	img.lookingUp = false
	var todo []effect
	for _, key := range slices.Sorted(maps.Keys(img.requests)) {
		req := img.requests[key]
		if !req.manual && req.source != m.source {
			todo = append(todo, s.redirect(req, m.source)...)
		}
		switch {
		case req.stage == looking:
			todo = append(todo, s.replyOrPull(req, m, now)...)
		case req.stage == unavailable && m.err == nil && usable(req, m.image):
			todo = append(todo, s.complete(req, pod.ImageFound{Name: m.name, Image: m.image}, now)...)
		}
	}
	if img.lookupAgain {
		img.lookupAgain = false
		if len(img.requests) > 0 {
			todo = append(todo, s.startLookup(m.name)...)
		}
	}
	s.forgetIfUnused(m.name)
	return append(todo, s.startPulls(now)...)
}

// redirect starts a request over, because its name was pushed, pushed again or removed.
func (s *state) redirect(req *request, source imagecatalog.Source) []effect {
	var todo []effect
	if req.stage == pulling {
		req.stage = looking // first, so that req does not count as waiting for the pull
		todo = s.cancelUnneededPull(req)
	}
	req.stage, req.source = looking, source
	return todo
}

// usable reports whether the image on the node satisfies a request. A cluster image must have
// the catalog's ID, and an imported image is always usable, whatever the pull policy is. An image
// from a registry is usable only with the credentials that it was pulled with, also by its ID.
func usable(req *request, i container.Image) bool {
	full, err := container.ImageName(req.name)
	pulledWith, pulled := i.Pulled[full]
	switch {
	case req.manual:
		return false
	case req.source.Name != "": // a cluster image
		return i.ID == req.source.ID.String()
	case req.name == i.ID: // requested by ID: one usable name is enough
		return len(i.Pulled) == 0 || slices.ContainsFunc(slices.Concat(i.Names, i.Digests), func(name string) bool {
			pulledWith, pulled := i.Pulled[name]
			return !pulled || req.hasOneOf(pulledWith)
		})
	case err != nil || !pulled: // an imported image
		return true
	case req.policy == corev1.PullAlways, req.source.OtherArchs != "":
		// OtherArchs means that the name is a cluster image, but only for other architectures. The registry's image of
		// that name is no substitute.
		return false
	}
	return req.hasOneOf(pulledWith)
}

var errPullByID = errors.New("no image with this ID is available, and an ID cannot be pulled: specify NAME:TAG or NAME@DIGEST")

// isID reports whether name is an image ID. An ID also parses as a tag of the repository "sha256",
// but the runtime would run the image with that ID instead of the one that was pulled.
func isID(name string) bool { return digest.Digest(name).Validate() == nil }

// hasOneOf reports whether a request has one of the credentials with which an image was pulled.
func (a *request) hasOneOf(fingerprints []string) bool {
	return slices.Contains(fingerprints, container.Anyone) || slices.ContainsFunc(a.auths, func(auth container.Auth) bool {
		return slices.Contains(fingerprints, auth.Fingerprint())
	})
}

// replyOrPull replies to a request or queues a pull, depending on the result of the lookup.
// Asked in a reply makes the requester treat an error as a failed pull.
func (s *state) replyOrPull(req *request, m looked, now time.Time) []effect {
	switch {
	case !req.manual && m.err == nil && usable(req, m.image):
		return s.complete(req, pod.ImageFound{Name: req.name, Image: m.image}, now)
	case m.err != nil && !errors.Is(m.err, container.ErrNotFound):
		return s.complete(req, pod.ImageFound{Name: req.name, Err: m.err}, now)
	case req.source.Name != "": // a cluster image: neither the pull policy nor credentials apply
	case req.source.OtherArchs != "":
		req.stage = unavailable
		return []effect{send{req.requester, pod.ImageFound{Name: req.name, Asked: true, Err: wrongArchitecture(req.name, req.source)}}}
	case req.policy == corev1.PullNever:
		req.stage = unavailable
		return []effect{send{req.requester, pod.ImageFound{Name: req.name, Err: container.ErrNotFound}}}
	case isID(req.name):
		req.stage = unavailable
		return []effect{send{req.requester, pod.ImageFound{Name: req.name, Asked: true, Err: errPullByID}}}
	case req.secretsErr != nil:
		req.stage = unavailable
		return []effect{
			send{req.requester, pod.ImagePulling{Name: req.name, Lacking: req.missingSecrets}},
			send{req.requester, pod.ImageFound{Name: req.name, Asked: true, Err: req.secretsErr}},
		}
	}
	req.stage = pulling
	req.repairs = req.manual && m.err == nil
	todo := []effect{send{req.requester, pod.ImagePulling{Name: req.name, Lacking: req.missingSecrets}}}
	if req.manual && !s.progressScheduled {
		s.progressScheduled = true
		todo = append(todo, scheduleProgress{progressInterval})
	}
	img := s.images[req.name]
	if !slices.ContainsFunc(img.pulls, func(p *pull) bool { return p.key == req.key() }) {
		s.lastPullNumber++
		p := &pull{number: s.lastPullNumber, name: req.name, namespace: req.namespace, key: req.key(), auths: req.auths, entry: req.source.Entry, repair: req.manual, progress: &container.Progress{}}
		img.pulls = append(img.pulls, p)
		fromRegistry := p.entry.Name == ""
		// A placeholder stands for a credential provider plugin that matches the image. Plugins run only now that a
		// pull is needed, and the pull is queued once they have responded.
		p.resolving = fromRegistry && slices.ContainsFunc(p.auths, isPlaceholder)
		if p.resolving {
			return append(todo, resolve{p})
		}
		s.queue = append(s.queue, p)
	}
	return todo
}

// startPulls starts the queued pulls that have a free slot.
func (s *state) startPulls(now time.Time) []effect {
	var todo []effect
	// A pull that starts leaves the queue.
	s.queue = slices.DeleteFunc(s.queue, func(p *pull) bool {
		busy := slices.ContainsFunc(s.images[p.name].pulls, func(o *pull) bool { return o.running })
		if busy || !s.hasSlot(p.namespace) {
			return false
		}
		p.running, p.begun = true, now
		s.running++
		todo = append(todo, startPull{p})
		return true
	})
	return todo
}

// hasSlot reports whether a pull for namespace can start. A namespace with no running pull gets
// one of pullsMax extra slots, so that slow pulls of one tenant do not block the others.
func (s *state) hasSlot(namespace string) bool {
	if s.running < pullsMax {
		return true
	}
	for _, img := range s.images {
		if slices.ContainsFunc(img.pulls, func(p *pull) bool { return p.running && p.namespace == namespace }) {
			return false
		}
	}
	return s.running < 2*pullsMax
}

// pulled handles the result of a pull.
func (s *state) pulled(m pulled, now time.Time) []effect {
	img := s.images[m.name]
	if img == nil {
		return nil
	}
	i := slices.IndexFunc(img.pulls, func(p *pull) bool { return p.number == m.number && p.running })
	if i < 0 {
		return nil // the pull was cancelled
	}
	p := img.pulls[i]
	img.pulls = slices.Delete(img.pulls, i, i+1)
	s.running--
	reply := pod.ImageFound{Name: m.name, Image: m.image, Asked: true, Took: now.Sub(p.begun), Err: m.err}
	var todo []effect
	anyUnavailable := false
	for _, key := range slices.Sorted(maps.Keys(img.requests)) {
		switch req := img.requests[key]; {
		case req.stage == unavailable:
			anyUnavailable = true
		case req.stage != pulling || req.key() != p.key: // it does not wait for this pull
		case m.err == nil || req.manual:
			todo = append(todo, s.complete(req, reply, now)...)
		default:
			req.stage = unavailable
			todo = append(todo, send{req.requester, reply})
		}
	}
	if m.err == nil && anyUnavailable {
		todo = append(todo, s.startLookup(m.name)...)
	}
	s.forgetIfUnused(m.name)
	if m.err == nil {
		todo = append(todo, s.checkGC()...)
	}
	return append(todo, s.startPulls(now)...)
}

// complete sends the final reply to a request, and removes the request.
func (s *state) complete(req *request, reply pod.ImageFound, now time.Time) []effect {
	if reply.Err == nil {
		s.lastUsed[reply.Image.ID] = now // a container is about to use it
	}
	req.stage = unavailable // so that removeRequest cancels no pull
	return append([]effect{send{req.requester, reply}}, s.removeRequest(req)...)
}

// removeRequest drops a request, and cancels a pull that no other request needs.
func (s *state) removeRequest(req *request) []effect {
	img, key := s.images[req.name], req.requester.String()
	delete(img.requests, key)
	delete(s.requests, key)
	todo := []effect{unwatch{req.requester}}
	if req.stage != pulling {
		return todo
	}
	return append(todo, s.cancelUnneededPull(req)...)
}

// cancelUnneededPull stops the pull that req was waiting for, unless another request is waiting for it.
func (s *state) cancelUnneededPull(req *request) (todo []effect) {
	img := s.images[req.name]
	for _, other := range img.requests {
		if other.stage == pulling && other.key() == req.key() {
			return nil
		}
	}
	img.pulls = slices.DeleteFunc(img.pulls, func(p *pull) bool {
		if p.key != req.key() {
			return false
		}
		if p.resolving {
			todo = append(todo, stopResolving{p.number})
		}
		if p.running {
			s.running--
			todo = append(todo, cancelPull{p.number})
		}
		s.queue = slices.DeleteFunc(s.queue, func(o *pull) bool { return o == p })
		return true
	})
	return todo
}

// requesterStopped drops the request of an actor that has terminated.
func (s *state) requesterStopped(who *actor.PID, now time.Time) []effect {
	req := s.requests[who.String()]
	if req == nil {
		return nil
	}
	todo := s.removeRequest(req)
	s.forgetIfUnused(req.name)
	return append(todo, s.startPulls(now)...)
}

// forgetIfUnused drops an image name without requests.
func (s *state) forgetIfUnused(name string) {
	if n := s.images[name]; n != nil && len(n.requests) == 0 && !n.lookingUp {
		delete(s.images, name)
	}
}

// reportProgress sends the progress of manual pulls to their requesters.
func (s *state) reportProgress() []effect {
	s.progressScheduled = false
	var todo []effect
	for _, key := range slices.Sorted(maps.Keys(s.requests)) {
		req := s.requests[key]
		if req.stage != pulling || !req.manual {
			continue
		}
		for _, p := range s.images[req.name].pulls {
			if p.key == req.key() {
				todo = append(todo, send{req.requester, pod.ImageStep{Name: req.name, Step: p.progress.Step()}})
			}
		}
	}
	if len(todo) > 0 {
		s.progressScheduled = true
		todo = append(todo, scheduleProgress{progressInterval})
	}
	return todo
}
