package ctrd

import (
	"context"
	"fmt"

	coreimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
)

// keepIfPinned is called before a pull or an import may move a tag, which deletes an image without another name. If
// a container refers to the image by digest, the image gets that digest as a name, so that the pod's successor finds
// it. Garbage collection removes it like any other image. Cluster images are kept by their catalog instead.
func (r *Runtime) keepIfPinned(ctx context.Context, tag coreimages.Image) {
	named, err := reference.ParseNormalizedNamed(tag.Name)
	if err != nil || tag.Labels[labelMark] != "" {
		return
	}
	suffix := "@" + tag.Target.Digest.String()
	users, err := r.containers.List(ctx, fmt.Sprintf("labels.%q~=%q", labelImage, suffix))
	if len(users) > 0 {
		_, err = r.client.ImageService().Create(ctx, coreimages.Image{Name: named.Name() + suffix, Target: tag.Target, Labels: tag.Labels})
	}
	if err != nil && !errdefs.IsAlreadyExists(err) {
		r.config.Log.Warn("cannot keep an image under its digest", "image", tag.Name, "error", err)
	}
}
