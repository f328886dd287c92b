package ctrd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	coreimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/pkg/labels"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/layers"
)

// containerd downloads no blob that it has stored, and no layer that it has unpacked. A registry
// could therefore obtain a private image of this node by listing its digests. A pull names its
// image only after pullProof has established that the registry really has the content.

// pullProof is the resolver of one pull. It records the blobs that arrive in full.
type pullProof struct {
	remotes.Resolver
	runtime  *Runtime
	name     string
	auth     container.Auth
	received sync.Map // digests of the blobs that the registry, or a node that pulled from the same repository, has sent
}

type pullProofKey struct{}

// provenImages is an image store that checks the pullProof of a context before it creates a record.
// containerd's pull also calls Create first if the record exists.
type provenImages struct{ coreimages.Store }

// Create implements [coreimages.Store].
func (s provenImages) Create(ctx context.Context, record coreimages.Image) (coreimages.Image, error) {
	if p, ok := ctx.Value(pullProofKey{}).(*pullProof); ok {
		if err := p.check(ctx, record); err != nil {
			return coreimages.Image{}, err
		}
	}
	return s.Store.Create(ctx, record)
}

// check downloads the parts of an image that the pull has skipped, unless they also belong to an
// image that the requester can already use.
func (p *pullProof) check(ctx context.Context, record coreimages.Image) error {
	store := verifiedReads{p.runtime.client.ContentStore()}
	manifest, err := coreimages.Manifest(ctx, store, record.Target, platforms.Default())
	if err != nil {
		return err
	}
	configs, proven, err := p.accessible(ctx)
	if err != nil {
		return err
	}
	if configs[manifest.Config.Digest] {
		return nil // the requester can already use this very image
	}
	if !p.hasReceipt(ctx, manifest.Config) {
		if err := p.download(ctx, manifest.Config, func(*bufio.Reader) error { return nil }); err != nil {
			return fmt.Errorf("download the configuration: %w", err)
		}
	}
	listed, err := coreimages.RootFS(ctx, store, manifest.Config)
	if err != nil {
		return err
	}
	blobs := onlyLayers(manifest.Layers)
	if len(blobs) != len(listed) {
		return fmt.Errorf("the manifest has %d layers and the configuration %d: %w", len(blobs), len(listed), container.ErrInvalid)
	}
	for i, diffID := range listed {
		if proven[diffID] {
			continue
		}
		if p.hasReceipt(ctx, blobs[i]) && p.runtime.unpacksTo(ctx, blobs[i], diffID) {
			continue
		}
		if err := p.download(ctx, blobs[i], func(layer *bufio.Reader) error { return layers.Verify(layer, diffID) }); err != nil {
			return fmt.Errorf("download layer %d of %d: %w", i+1, len(listed), err)
		}
		proven[diffID] = true
	}
	return nil
}

// accessible returns the configurations and layers of the images that the requester can already use.
func (p *pullProof) accessible(ctx context.Context) (configs, diffIDs map[digest.Digest]bool, err error) {
	all, err := p.runtime.images.all(ctx)
	configs, diffIDs = map[digest.Digest]bool{}, map[digest.Digest]bool{}
	for _, img := range all {
		if p.canUse(img) {
			configs[digest.Digest(img.ID)] = true
			for _, id := range img.diffIDs {
				diffIDs[id] = true
			}
		}
	}
	return configs, diffIDs, err
}

// canUse reports whether img was imported, is public, was pulled with the same credentials, or is
// from the repository that has just accepted these credentials.
func (p *pullProof) canUse(img *image) bool {
	for name, fingerprints := range img.Pulled {
		if slices.Contains(fingerprints, container.Anyone) || slices.Contains(fingerprints, p.auth.Fingerprint()) || repositoryOf(name) == repositoryOf(p.name) {
			return true
		}
	}
	return len(img.imported) > 0
}

// diffIDOf returns the diff ID that was verified for a stored blob, if any.
func (r *Runtime) diffIDOf(ctx context.Context, blob digest.Digest) digest.Digest {
	info, _ := r.blobs.Info(ctx, blob) // a blob that cannot be read has no labels
	return digest.Digest(info.Labels[labels.LabelUncompressed])
}

// unpacksTo reports whether a stored blob has that diff ID.
func (r *Runtime) unpacksTo(ctx context.Context, d ocispec.Descriptor, diffID digest.Digest) bool {
	if verified := r.diffIDOf(ctx, d.Digest); verified != "" {
		return verified == diffID
	}
	// Another pull has created the snapshot, and has not labelled this blob.
	blob, err := r.blobs.ReaderAt(ctx, d)
	if err != nil {
		return false
	}
	defer blob.Close()
	return layers.Verify(bufio.NewReaderSize(io.NewSectionReader(blob, 0, blob.Size()), 1<<20), diffID) == nil
}

func (p *pullProof) hasReceived(d ocispec.Descriptor) bool {
	_, ok := p.received.Load(d.Digest)
	return ok
}

// download reads a blob from the registry without storing it.
func (p *pullProof) download(ctx context.Context, d ocispec.Descriptor, verify func(*bufio.Reader) error) error {
	fetcher, err := p.Fetcher(ctx, p.name)
	if err != nil {
		return err
	}
	body, err := fetcher.Fetch(ctx, d)
	if err != nil {
		return err
	}
	defer body.Close()
	blob := bufio.NewReader(io.LimitReader(body, d.Size))
	if _, err := blob.Peek(1); err != nil { // the registry's refusal, which verify would report as wrong content
		return err
	}
	if err := verify(blob); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, blob); err != nil {
		return err
	}
	if !p.hasReceived(d) {
		return fmt.Errorf("the registry sent other content for %s", d.Digest)
	}
	return nil
}

// Fetcher implements [remotes.Resolver].
func (p *pullProof) Fetcher(ctx context.Context, name string) (remotes.Fetcher, error) {
	fetcher, err := p.Resolver.Fetcher(ctx, name)
	if err != nil {
		return nil, err
	}
	return remotes.FetcherFunc(func(ctx context.Context, d ocispec.Descriptor) (io.ReadCloser, error) {
		if err := d.Digest.Validate(); err != nil {
			return nil, err
		}
		body, err := fetcher.Fetch(ctx, d)
		if err != nil {
			return nil, err
		}
		return &receivedBlob{ReadCloser: body, proof: p, blob: d, verifier: d.Digest.Verifier()}, nil
	}), nil
}

// receivedBlob adds a blob to a pullProof once all of it was read.
type receivedBlob struct {
	io.ReadCloser
	proof    *pullProof
	blob     ocispec.Descriptor
	verifier digest.Verifier
	size     int64
}

// Seek implements [io.Seeker], to resume a download. The verifier then misses the start, so only labelReceipt proves the blob.
func (b *receivedBlob) Seek(offset int64, whence int) (int64, error) {
	seeker, ok := b.ReadCloser.(io.Seeker)
	if !ok {
		return 0, errors.ErrUnsupported
	}
	return seeker.Seek(offset, whence)
}

// Read implements [io.Reader].
func (b *receivedBlob) Read(to []byte) (int, error) {
	n, err := b.ReadCloser.Read(to)
	_, _ = b.verifier.Write(to[:n]) // a hash does not fail
	b.size += int64(n)
	if b.size == b.blob.Size && b.verifier.Verified() {
		b.proof.received.Store(b.blob.Digest, true)
	}
	return n, err
}
