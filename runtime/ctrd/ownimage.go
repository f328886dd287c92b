package ctrd

import (
	"context"
	"errors"
	"fmt"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

// A container can restart from its own image after that was replaced or removed. containerd keeps the unpacked
// layers as the parents of the container's snapshot, and the configuration because of labelImageConfig.

// labelImageConfig of a container record protects a blob from containerd's garbage collection.
const labelImageConfig = "containerd.io/gc.ref.content.config"

// predecessor returns the record whose image s must use, or nil. In a repeated Create, that is the record of s.
func (r *Runtime) predecessor(ctx context.Context, s container.Spec) (*containers.Container, error) {
	if !s.KeepVolumes {
		return nil, nil
	}
	attempts, err := r.containers.List(ctx, fmt.Sprintf("labels.%q==%q,labels.%q==%q", labelSandbox, s.Sandbox, labelName, s.Name))
	if err != nil {
		return nil, fmt.Errorf("list earlier attempts: %w", translateError(err))
	}
	var latest *containers.Container
	for _, record := range attempts {
		if latest == nil || attemptOf(record) > attemptOf(*latest) {
			latest = &record
		}
	}
	if latest == nil || latest.Labels[labelHash] != s.Hash {
		return nil, nil
	}
	return latest, nil
}

// inheritedImage returns the image that s must use and the record that has it, or nil for both.
func (r *Runtime) inheritedImage(ctx context.Context, s container.Spec) (*image, *containers.Container, error) {
	previous, err := r.predecessor(ctx, s)
	if previous == nil {
		return nil, nil, err
	}
	img, err := r.images.ofContainer(ctx, *previous)
	if errors.Is(err, container.ErrNotFound) { // it was removed under an earlier version
		return nil, nil, nil
	}
	return img, previous, err
}

// ofContainer returns the image that a container was created from.
func (i *images) ofContainer(ctx context.Context, record containers.Container) (*image, error) {
	id, err := digest.Parse(record.Labels[labelImageID])
	if err != nil {
		return nil, fmt.Errorf("image of container %s: %w", record.ID, container.ErrNotFound)
	}
	all, err := i.all(ctx)
	if err != nil || all[id.String()] != nil {
		return all[id.String()], err
	}
	raw, err := content.ReadBlob(ctx, i.client.ContentStore(), ocispec.Descriptor{Digest: id})
	if err != nil {
		return nil, fmt.Errorf("image of container %s: %w", record.ID, translateError(err))
	}
	img, err := imageFromConfig(id, raw)
	if err != nil {
		return nil, err
	}
	img.recordNames = []string{record.Image}
	return img, nil
}

// ownImage returns [container.Container.OwnImage].
func (r *Runtime) ownImage(ctx context.Context, record containers.Container) *container.Image {
	img, err := r.images.ofContainer(ctx, record)
	if err != nil {
		return nil // Create reports the error, if it matters
	}
	return new(img.clone())
}

// protectImageConfig adds labelImageConfig to a record that an earlier version has created.
func (r *Runtime) protectImageConfig(ctx context.Context, record containers.Container) {
	id := record.Labels[labelImageID]
	if record.Labels[labelImageConfig] == id {
		return
	}
	update := containers.Container{ID: record.ID, Labels: map[string]string{labelImageConfig: id}}
	if _, err := r.containers.Update(ctx, update, "labels."+labelImageConfig); err != nil {
		r.config.Log.Warn("cannot protect the image of a container from garbage collection", "container", record.ID, "error", err)
	}
}
