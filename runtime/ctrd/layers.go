package ctrd

import (
	"context"
	"fmt"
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

// beforeFetch sees each layer of a pull before the registry is asked for it.
func (r *Runtime) beforeFetch(image string, m *meter) coreimages.HandlerFunc {
	machines := map[string]http.RoundTripper{}
	if r.c.Peers != nil {
		for node, way := range r.c.Peers() {
			machines[node] = &measured{m, way}
		}
	}
	peers := layers.NewPeers(machines, repositoryOf(image), r.blobs, r.c.Log)
	return func(ctx context.Context, d ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		if !coreimages.IsLayerType(d.MediaType) {
			return nil, nil
		}
		_, err := r.blobs.Info(ctx, d.Digest)
		m.progress.Expect(d.Digest.String(), d.Size, err == nil)
		if err == nil || peers.Bring(ctx, d) {
			layers.Stored(ctx, r.blobs, d)
		}
		return nil, nil
	}
}

// Layer implements [layers.Open]. The repository has to be the same, or a manifest in
// anybody's registry would bring the layers of a private image.
func (r *Runtime) Layer(ctx context.Context, repository string, layer digest.Digest) (content.ReaderAt, error) {
	ctx = r.in(ctx)
	all, err := r.images.all(ctx)
	if err != nil {
		return nil, err
	}
	for _, img := range all {
		if !slices.Contains(img.layers, layer) {
			continue
		}
		for name := range img.Pulled {
			if repositoryOf(name) == repository {
				return r.blobs.ReaderAt(ctx, ocispec.Descriptor{Digest: layer})
			}
		}
	}
	return nil, fmt.Errorf("layer %s of %s: %w", layer, repository, container.ErrNotFound)
}

func repositoryOf(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return image
	}
	return named.Name()
}
