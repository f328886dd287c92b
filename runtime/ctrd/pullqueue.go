package ctrd

import (
	"context"
	"slices"
	"sync"
	"time"

	coreimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/semaphore"

	"github.com/troupe-sh/troupe/internal/progress"
	"github.com/troupe-sh/troupe/runtime/container"
)

const layersAtOnce = 3

// layerQueue downloads the layers of one pull, lowest first and layersAtOnce at a time. containerd requests them all
// concurrently, and its own limit applies only after each has allocated its buffers.
//
// The queue pauses at a layer that another pull of the same [pullProof.scope] is downloading.
type layerQueue struct {
	runtime  *Runtime
	proof    *pullProof
	progress *container.Progress
	slots    *semaphore.Weighted
	next     coreimages.Handler

	mu       sync.Mutex
	manifest []ocispec.Descriptor // the configuration, and then the layers
	turns    map[digest.Digest]turn
}

// turn is a layer's place in a layerQueue.
type turn struct {
	begins <-chan struct{}
	pass   func() // begins the next layer's turn
}

// queueLayers returns a wrapper for the handler of a pull.
func (r *Runtime) queueLayers(proof *pullProof, p *container.Progress) func(coreimages.Handler) coreimages.Handler {
	return func(next coreimages.Handler) coreimages.Handler {
		return &layerQueue{runtime: r, proof: proof, progress: p, slots: semaphore.NewWeighted(layersAtOnce), next: next}
	}
}

// Handle implements [coreimages.Handler].
func (q *layerQueue) Handle(ctx context.Context, d ocispec.Descriptor) ([]ocispec.Descriptor, error) {
	if coreimages.IsLayerType(d.MediaType) {
		return nil, q.download(ctx, d)
	}
	children, err := q.next.Handle(ctx, d)
	if coreimages.IsManifestType(d.MediaType) {
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.manifest == nil { // a later manifest is nested in the first
			q.manifest = children
		}
	}
	return children, err
}

func (q *layerQueue) download(ctx context.Context, layer ocispec.Descriptor) error {
	_, err := q.runtime.blobs.Info(ctx, layer.Digest)
	q.progress.Expect(layer.Digest.String(), layer.Size, err == nil)
	pass, err := q.awaitTurn(ctx, layer.Digest)
	if err != nil {
		return err
	}
	if err := q.slots.Acquire(ctx, 1); err != nil {
		return err
	}
	defer q.slots.Release(1)
	unlock, err := q.runtime.pullLocks.lock(ctx, q.proof.scope(layer)+layer.Digest.String())
	if err != nil {
		return err
	}
	defer unlock()
	pass()
	_, err = q.next.Handle(ctx, layer)
	return err
}

func (q *layerQueue) awaitTurn(ctx context.Context, layer digest.Digest) (pass func(), err error) {
	turns, err := q.assignTurns(ctx)
	if err != nil {
		return nil, err
	}
	t, queued := turns[layer]
	if !queued { // another pull has just unpacked it, or the image is not plain
		return func() {}, nil
	}
	select {
	case <-t.begins:
		return t.pass, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// assignTurns orders the missing layers when it is first called.
func (q *layerQueue) assignTurns(ctx context.Context) (map[digest.Digest]turn, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.turns != nil || !isPlainImage(q.manifest) {
		return q.turns, nil
	}
	missing, err := q.missingLayers(ctx)
	if err != nil {
		return nil, err
	}
	q.turns = map[digest.Digest]turn{}
	begins := make(chan struct{})
	close(begins)
	for _, layer := range missing {
		if _, repeated := q.turns[layer.Digest]; !repeated {
			passed := make(chan struct{})
			q.turns[layer.Digest] = turn{begins, sync.OnceFunc(func() { close(passed) })}
			begins = passed
		}
	}
	return q.turns, nil
}

// isPlainImage reports whether a manifest lists one configuration and otherwise only layers. For any other,
// missingLayers could return a layer that containerd never requests, whose turn would never pass.
func isPlainImage(children []ocispec.Descriptor) bool {
	return len(children) == len(onlyLayers(children))+1 && coreimages.IsConfigType(children[0].MediaType)
}

// missingLayers returns the layers that containerd requests: those from the first without a snapshot.
func (q *layerQueue) missingLayers(ctx context.Context) ([]ocispec.Descriptor, error) {
	diffIDs, err := coreimages.RootFS(ctx, q.runtime.client.ContentStore(), q.manifest[0])
	if err != nil {
		return nil, err
	}
	blobs := onlyLayers(q.manifest)
	if len(blobs) != len(diffIDs) {
		return nil, nil // containerd rejects the image
	}
	for i, chainID := range identity.ChainIDs(diffIDs) {
		_, err := q.runtime.snapshots.Stat(ctx, chainID.String())
		if errdefs.IsNotFound(err) {
			return blobs[i:], nil
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, nil
}

func onlyLayers(blobs []ocispec.Descriptor) []ocispec.Descriptor {
	return slices.DeleteFunc(slices.Clone(blobs), func(d ocispec.Descriptor) bool { return !coreimages.IsLayerType(d.MediaType) })
}

// pullLocks lets one pull wait for another.
type pullLocks struct {
	held sync.Map // by key, a channel that unlock closes
}

func (l *pullLocks) lock(ctx context.Context, key string) (unlock func(), err error) {
	released := make(chan struct{})
	for {
		holder, taken := l.held.LoadOrStore(key, released)
		if !taken {
			return func() {
				l.held.Delete(key)
				close(released)
			}, nil
		}
		select {
		case <-holder.(chan struct{}):
		case <-time.After(time.Minute):
			progress.Report(ctx) // a stall is detected in the pull that holds the lock
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
