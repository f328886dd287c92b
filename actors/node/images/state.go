package images

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/container"
)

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
	namespace      string    // of the pod; empty for a manual pull
	podUID         types.UID // empty for a manual pull
	policy         corev1.PullPolicy
	clusterOnly    bool             // the name is from an annotation, which policies for a registry's images do not check
	manual         bool             // always pulls, and gets progress reports
	repairs        bool             // a manual pull of an image that is present; a pod's pull would not repair it
	auths          []container.Auth // to be tried in turn
	logins         []login          // the sources of auths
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
	lookup   step.Sync
	requests map[string]*request
	pulls    []*pull // one per key; they run one at a time, so later ones reuse the layers
}

// pull is a running or queued image pull.
type pull struct {
	name      string
	namespace string    // of the first request
	podUID    types.UID // of the first request; after a restart, a stuck pull delays only this pod
	key       string    // see request.key
	auths     []container.Auth
	logins    []login            // of the first request
	entry     imagecatalog.Entry // set for a cluster image
	repair    bool
	running   bool
	begun     time.Time
	progress  *container.Progress
	cancel    context.CancelFunc // of its background call, while it is resolving or running

	resolving   bool  // it waits for credential providers, and is not queued yet
	providerErr error // is reported if the pull fails
}

// state tracks requests and pulls. Only the runtime knows which images are present.
type state struct {
	images   map[string]*image
	requests map[string]*request // by the requester's PID
	queue    []*pull             // the waiting pulls, in order
	running  int

	gc        GC
	lastUsed  map[string]time.Time // when an image was last seen in use, by ID
	gcWaiters []*actor.PID         // actors that wait for the removal of all unused images
}

func newState(gc GC) state {
	return state{images: map[string]*image{}, requests: map[string]*request{}, gc: gc.orDefault(), lastUsed: map[string]time.Time{}}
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
	case req.clusterOnly:
		return false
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

var errNoClusterImage = errors.New(`the pod is pinned to a cluster image that was removed: push an image, and run "troupe compose up"`)

var errPullByID = errors.New("no image with this ID is available, and an ID cannot be pulled: specify NAME:TAG or NAME@DIGEST")

// isID reports whether name is an image ID. An ID also parses as a tag of the repository "sha256",
// but the runtime would run the image with that ID instead of the one that was pulled.
func isID(name string) bool { return digest.Digest(name).Validate() == nil }

// hasOneOf reports whether a request has one of the credentials with which an image was pulled, or their source.
func (a *request) hasOneOf(fingerprints []string) bool {
	if slices.ContainsFunc(a.logins, func(l login) bool { return slices.Contains(fingerprints, l.source) }) {
		return true
	}
	return slices.Contains(fingerprints, container.Anyone) || slices.ContainsFunc(a.auths, func(auth container.Auth) bool {
		return slices.Contains(fingerprints, auth.Fingerprint())
	})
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

// forgetIfUnused drops an image name without requests.
func (s *state) forgetIfUnused(name string) {
	if n := s.images[name]; n != nil && len(n.requests) == 0 && !n.lookup.Running() {
		delete(s.images, name)
	}
}
