package ctrd

import (
	"context"
	"fmt"
	"time"

	"github.com/containerd/containerd/v2/client"
	coreimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/rootfs"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/runtime/layers"
)

// repair restores the damaged files of an image that was completely unpacked before began.
// A new image is left alone even if it shares layers, so that only a repeated load or pull
// pays for the check. fetch, if not nil, puts a layer's blob into the content store.
func (r *Runtime) repair(ctx context.Context, record coreimages.Image, began time.Time, fetch func(ocispec.Descriptor) error) error {
	diffIDs, err := client.NewImage(r.client, record).RootFS(ctx)
	if err != nil || len(diffIDs) == 0 {
		return err
	}
	top, err := r.snapshots.Stat(ctx, identity.ChainID(diffIDs).String())
	justUnpacked := err == nil && top.Created.After(began)
	if errdefs.IsNotFound(err) || justUnpacked {
		return nil
	}
	if err != nil {
		return err
	}
	manifest, err := coreimages.Manifest(ctx, r.client.ContentStore(), record.Target, platforms.Default())
	if err != nil {
		return err
	}
	if len(manifest.Layers) != len(diffIDs) {
		return fmt.Errorf("the manifest has %d layers and the configuration %d: %w", len(manifest.Layers), len(diffIDs), errdefs.ErrInvalidArgument)
	}
	for i, blob := range manifest.Layers {
		if fetch != nil {
			if err := fetch(blob); err != nil {
				return err
			}
		}
		layer := rootfs.Layer{Blob: blob, Diff: ocispec.Descriptor{Digest: diffIDs[i]}}
		restored, err := layers.Repair(ctx, r.snapshots, r.client.DiffService(), layer, diffIDs[:i])
		if restored > 0 {
			r.images.invalidate() // the image's users were read from damaged files
			r.config.Log.Warn("repaired a damaged image layer", "image", record.Name, "layer", blob.Digest, "files", restored)
		}
		if err != nil {
			return fmt.Errorf("check layer %s: %w", blob.Digest, err)
		}
	}
	return nil
}
