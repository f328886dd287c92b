package images

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A credential source is a pull Secret, or the node's registryAuth file. As with kubelet, a source that once had
// valid credentials for an image can use the node's copy after they are renewed.

// SourceRecorder stores which sources have access to an image. runtime/ctrd implements it.
type SourceRecorder interface {
	// RecordSources adds the sources to the image's Pulled.
	RecordSources(ctx context.Context, imageID string, sources []string) error
}

const nodeSource = "node"

// login is a source's current credentials for an image.
type login struct {
	source string
	auth   container.Auth
}

// findLogins returns the logins for a request's image: those of secrets, and then the node's.
func findLogins(req *request, secrets []*corev1.Secret, keys *pod.Keyring) (logins []login) {
	add := func(source string, secrets []*corev1.Secret, keys *pod.Keyring) {
		auths, _ := pod.Credentials(req.name, secrets, keys) // secretsErr has the error
		for _, auth := range auths {
			if auth != (container.Auth{}) {
				logins = append(logins, login{cmp.Or(source, auth.Fingerprint()), auth})
			}
		}
	}
	for _, secret := range secrets {
		add(secretSource(req.namespace, secret), []*corev1.Secret{secret}, nil)
	}
	add(nodeSource, nil, keys)
	return logins
}

// secretSource returns a Secret's ID as a source. A Secret that is not stored has none, so only its credentials count.
func secretSource(namespace string, secret *corev1.Secret) string {
	if secret.UID == "" {
		return ""
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", namespace, secret.Name, secret.UID))
	return fmt.Sprintf("%x", sum[:16])
}

// usesNodeLogins reports whether an attempt with auth has no credentials other than the node's.
func (p *pull) usesNodeLogins(auth container.Auth) bool {
	if i := slices.IndexFunc(p.logins, func(l login) bool { return l.auth == auth }); i >= 0 {
		return p.logins[i].source == nodeSource
	}
	return auth == container.Auth{}
}

// unrecordedSources returns the request's sources whose current credentials have pulled img, and which img lacks.
func unrecordedSources(req *request, img container.Image) (sources []string) {
	fullName, err := container.ImageName(req.name)
	if err != nil {
		return nil
	}
	pulledWith := img.Pulled[fullName]
	for _, l := range req.logins {
		if slices.Contains(pulledWith, l.auth.Fingerprint()) && !slices.Contains(pulledWith, l.source) {
			sources = append(sources, l.source)
		}
	}
	return sources
}

// recordSources runs for every use of an image, because several Secrets can have the credentials of one pull.
func (i *images) recordSources(ctx actor.Context, req *request, img container.Image) {
	recorder, sources := i.config.Sources, unrecordedSources(req, img)
	if recorder == nil || len(sources) == 0 {
		return
	}
	record := func(c context.Context) error { return recorder.RecordSources(c, img.ID, sources) }
	step.Do(ctx, i.work, "record pull secrets", step.CancelAfter(2*time.Minute), record, func(_ actor.Context, err error) {
		if err != nil {
			i.config.Log.Warn("cannot record the pull secrets of an image", "image", req.name, "error", err)
		}
	})
}
