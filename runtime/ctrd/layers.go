package ctrd

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/containerd/containerd/v2/core/content"
	coreimages "github.com/containerd/containerd/v2/core/images"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/layers"
)

// Nodes share the layers of pulled images with each other, to save downloads from the registry. beforeFetch is
// the receiving side, and Layer the serving side.

// beforeFetch returns a handler that tries to fetch each layer from other nodes before the registry.
func (r *Runtime) beforeFetch(proof *pullProof, p *container.Progress) coreimages.HandlerFunc {
	var nodes map[string]http.RoundTripper
	if r.config.Peers != nil {
		nodes = r.config.Peers()
	}
	peers := layers.NewPeers(r.config.Node, nodes, repositoryOf(proof.name), r.blobs, r.config.Log)
	return func(ctx context.Context, d ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		if !coreimages.IsLayerType(d.MediaType) {
			return nil, nil
		}
		if _, err := r.blobs.Info(ctx, d.Digest); err != nil {
			if !peers.Bring(ctx, d, func(bytes int64) { p.Here(d.Digest.String(), bytes) }) {
				return nil, nil // no peer sent it, so containerd downloads it from the registry
			}
			proof.receivedFromPeer(ctx, d)
		}
		p.Here(d.Digest.String(), d.Size)
		layers.Stored(ctx, r.blobs, d) // starts unpacking it early
		return nil, nil
	}
}

// Layer implements [layers.Open]: it opens a stored layer for another node. The repository must match, or a
// manifest in any registry could obtain the layers of a private image.
func (r *Runtime) Layer(ctx context.Context, repository string, wanted func(digest.Digest) bool) (content.ReaderAt, error) {
	ctx = r.withNamespace(ctx)
	all, err := r.images.all(ctx)
	if err != nil {
		return nil, err
	}
	for _, img := range all {
		if !slices.ContainsFunc(slices.Collect(maps.Keys(img.Pulled)), func(name string) bool { return repositoryOf(name) == repository }) {
			continue
		}
		if i := slices.IndexFunc(img.layers, wanted); i >= 0 {
			// A manifest can list any blob as a layer, even one of a private image. A pull verifies only the diff IDs.
			if slices.Contains(img.diffIDs, r.diffIDOf(ctx, img.layers[i])) {
				return r.blobs.ReaderAt(ctx, ocispec.Descriptor{Digest: img.layers[i]})
			}
		}
	}
	return nil, fmt.Errorf("layer of %s: %w", repository, container.ErrNotFound)
}

func repositoryOf(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return image
	}
	return named.Name()
}
