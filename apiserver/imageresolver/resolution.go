package imageresolver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/podimage"
)

// resolution is a query with what the cluster knows about its image.
type resolution struct {
	Query
	now     time.Time
	nodes   []*corev1.Node
	entries []imagecatalog.Entry      // of a cluster image
	tags    map[string]podimage.Image // of any other image: what the name refers to, by node

	node *corev1.Node
	// provide has node look up or pull an image with the pod's credentials.
	provide func(ctx context.Context, name string, policy corev1.PullPolicy) (podimage.Image, error)
}

func (r *resolution) resolve(ctx context.Context) (podimage.Image, error) {
	if isFixed := strings.Contains(r.Name, "@") || digest.Digest(r.Name).Validate() == nil; isFixed {
		image, err := r.provide(ctx, r.Name, r.Policy)
		return podimage.Image{Volumes: image.Volumes}, err
	}
	if len(r.entries) > 0 {
		return r.resolveClusterImage(ctx)
	}
	latest := r.latestTag()
	expired := r.MaxAge > 0 && r.now.Sub(latest.Tagged) > r.MaxAge
	pull := r.Policy == corev1.PullAlways || expired
	if !pull && r.isCurrent(latest) {
		// The tag is no fallback: in the registry it can name a later version, or a third party's image.
		return r.provideCurrent(ctx)
	}
	if isStale := r.tags[r.node.Name].Digest != latest.Digest; isStale {
		pull = true
	}
	policy := r.Policy
	if pull && policy != corev1.PullNever {
		policy = corev1.PullAlways
	}
	image, err := r.provide(ctx, r.Name, policy)
	if err != nil && r.Current != nil && r.Policy != corev1.PullAlways {
		// A client without credentials gets the same error as above, and so learns nothing about other tenants' pulls.
		_, currentErr := r.provideCurrent(ctx)
		err = cmp.Or(currentErr, err)
	}
	if err != nil {
		return image, err
	}
	if image.Imported && r.hasMixedArchitectures() {
		image.Digest = "" // other nodes may have loaded their own variant
	}
	return r.preferCurrent(ctx, image), nil
}

// latestTag returns the result of the tag's latest pull. An image that was loaded on one node counts only there.
func (r *resolution) latestTag() podimage.Image {
	latest := r.tags[r.node.Name]
	if latest.Imported || r.Policy == corev1.PullNever {
		return latest
	}
	for _, tag := range r.tags {
		if !tag.Imported && tag.Tagged.After(latest.Tagged) {
			latest = tag
		}
	}
	return latest
}

// isCurrent reports whether latest is no news: it is the current image, or predates it.
func (r *resolution) isCurrent(latest podimage.Image) bool {
	return r.Current != nil && (latest.Digest == r.Current.Digest || !latest.Tagged.After(r.Current.Tagged))
}

var errImportedAbsent = errors.New(`the pushed or loaded image is no longer available: ` +
	`push it with "troupe image push", or get the registry's image with "troupe compose pull"`)

const deletedDigestAdvice = `if the registry has deleted the deployed image, get the tag's latest with "troupe compose pull"`

func (r *resolution) provideCurrent(ctx context.Context) (podimage.Image, error) {
	current := *r.Current
	policy := corev1.PullIfNotPresent
	if current.Imported || r.Policy == corev1.PullNever {
		policy = corev1.PullNever
	}
	found, err := r.provide(ctx, r.referenceTo(current), policy)
	if current.Imported && errors.Is(err, errAbsent) {
		return current, errImportedAbsent
	}
	if _, pullFailed := errors.AsType[pullError](err); pullFailed {
		return current, fmt.Errorf("%w\n%s", err, deletedDigestAdvice)
	}
	if len(current.IDs) == 0 { // the client knew only the digest
		current.IDs, current.Volumes = found.IDs, found.Volumes
	}
	return current, err
}

// preferCurrent returns the current image if it has the same content as image and is still available. The digest
// alone changes when a loaded image is pushed, or when a registry gets a new build for another architecture.
func (r *resolution) preferCurrent(ctx context.Context, image podimage.Image) podimage.Image {
	if r.Current == nil || len(r.Current.IDs) == 0 {
		return image
	}
	if image.Digest != "" && image.Digest == r.Current.Digest {
		return *r.Current
	}
	if slices.Equal(image.IDs, r.Current.IDs) {
		if current, err := r.provideCurrent(ctx); err == nil {
			return current
		}
	}
	return image
}

// referenceTo returns the name under which a pod on the chosen node would request image.
func (r *resolution) referenceTo(image podimage.Image) string {
	if pinned := cmp.Or(image.Digest, image.ArchDigests[architectureOf(r.node)]); pinned != "" {
		return r.Name + "@" + pinned
	}
	return r.Name
}

// A node's replica can lag behind a push.
const (
	lagAttempts = 20
	lagInterval = 500 * time.Millisecond
)

func (r *resolution) resolveClusterImage(ctx context.Context) (podimage.Image, error) {
	image := podimage.Image{Imported: true, ArchDigests: map[string]string{}}
	var loaded int64
	for _, e := range r.entries {
		image.ArchDigests[e.Arch] = e.Manifest.String()
		image.IDs = append(image.IDs, e.ID.String())
		loaded = max(loaded, e.Loaded)
	}
	image.Tagged = time.Unix(loaded, 0).UTC()
	if len(r.entries) == 1 && !r.hasMixedArchitectures() {
		image.Digest, image.ArchDigests = r.entries[0].Manifest.String(), nil
	}
	for attempt := 1; ; attempt++ {
		found, err := r.provide(ctx, r.referenceTo(image), corev1.PullNever)
		if err == nil {
			image.Volumes = found.Volumes
			return r.preferCurrent(ctx, image), nil
		}
		if !errors.Is(err, errAbsent) || attempt == lagAttempts {
			return image, err
		}
		select {
		case <-ctx.Done():
			return image, ctx.Err()
		case <-time.After(lagInterval):
		}
	}
}
