package ctrd

import (
	"context"
	"io"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/internal/redirect"
)

// plainStorageResolver lets an HTTPS registry redirect requests by digest to storage on plain HTTP, because
// the digest authenticates the response. Tags stay on HTTPS.
type plainStorageResolver struct{ remotes.Resolver }

// Resolve implements [remotes.Resolver].
func (r plainStorageResolver) Resolve(ctx context.Context, name string) (string, ocispec.Descriptor, error) {
	hasDigest := strings.Contains(name, "@")
	return r.Resolver.Resolve(redirect.AllowInsecure(ctx, hasDigest), name)
}

// Fetcher implements [remotes.Resolver].
func (r plainStorageResolver) Fetcher(ctx context.Context, name string) (remotes.Fetcher, error) {
	fetcher, err := r.Resolver.Fetcher(ctx, name)
	if err != nil {
		return nil, err
	}
	return remotes.FetcherFunc(func(ctx context.Context, d ocispec.Descriptor) (io.ReadCloser, error) {
		return fetcher.Fetch(redirect.AllowInsecure(ctx, true), d)
	}), nil
}
