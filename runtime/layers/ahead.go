// Package layers speeds up image pulls. It unpacks layers concurrently while they
// download, and fetches layers from other nodes. On any failure it falls back to
// containerd's own mechanism.
package layers

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/diff"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/progress"
)

const removeTimeout = time.Minute

// unpackSlots bounds the memory that all pulls of this process use for unpacking. A slow registry can hold slots for
// long, so no layer waits for one: containerd unpacks it instead, one layer per pull at a time.
var unpackSlots = semaphore.NewWeighted(6)

// earlyUnpacker unpacks the layers of one pull early. containerd creates a layer's snapshot only when the layer below is
// complete, so each layer is unpacked into a spare snapshot, and the two directories are swapped later.
type earlyUnpacker struct {
	snapshots snapshots.Snapshotter
	log       *slog.Logger
	ctx       context.Context //nolint:containedctx // the pull's, because a download's context ends before its layer is unpacked
	running   sync.WaitGroup

	mu     sync.Mutex
	layers map[digest.Digest]*layer
}

// layer is a layer that is being unpacked into dir, the directory of a spare snapshot.
type layer struct {
	done chan struct{} // closed once the other fields are set
	dir  string
	unpacked
	err error
}

type aheadKey struct{}

// Ahead returns a context whose pulls unpack layers early, if the client uses [Store] and [Differ]. The
// snapshotter must be overlayfs. ctx must have a lease, which owns any snapshots that a crash leaves behind.
func Ahead(ctx context.Context, s snapshots.Snapshotter, log *slog.Logger) (_ context.Context, end func()) {
	pullCtx, cancel := context.WithCancel(ctx)
	a := &earlyUnpacker{snapshots: s, log: log, ctx: pullCtx, layers: map[digest.Digest]*layer{}}
	return context.WithValue(ctx, aheadKey{}, a), func() {
		a.mu.Lock() // so that startUnpack adds no goroutine once Wait has begun
		cancel()
		a.mu.Unlock()
		a.running.Wait()
	}
}

func unpackerFrom(ctx context.Context) *earlyUnpacker {
	a, _ := ctx.Value(aheadKey{}).(*earlyUnpacker)
	return a
}

// Stored starts unpacking a layer that is already in the content store.
func Stored(ctx context.Context, store content.Provider, d ocispec.Descriptor) {
	a := unpackerFrom(ctx)
	if a == nil {
		return
	}
	a.startUnpack(d, func() {}, func(dir string) (unpacked, error) {
		blob, err := store.ReaderAt(a.ctx, d)
		if err != nil {
			return unpacked{}, err
		}
		defer blob.Close()
		return unpack(a.ctx, dir, io.NewSectionReader(blob, 0, blob.Size()))
	})
}

// startUnpack fills a spare snapshot in the background. It calls onDone when that has finished, failed or was skipped.
func (a *earlyUnpacker) startUnpack(d ocispec.Descriptor, onDone func(), fill func(dir string) (unpacked, error)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	needed := a.layers[d.Digest] == nil && a.ctx.Err() == nil
	if !needed || !unpackSlots.TryAcquire(1) {
		onDone()
		return
	}
	l := &layer{done: make(chan struct{})}
	a.layers[d.Digest] = l
	a.running.Go(func() {
		key := "troupe-layer-" + rand.Text()
		l.dir, l.err = a.prepareSpare(key)
		if l.err == nil {
			l.unpacked, l.err = fill(l.dir)
		}
		unpackSlots.Release(1)
		onDone()
		close(l.done)
		if l.err == nil {
			<-a.ctx.Done() // keep the snapshot for swapInto until the pull ends
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(a.ctx), removeTimeout)
		defer cancel()
		_ = a.snapshots.Remove(ctx, key) // otherwise it is collected with the lease
	})
}

func (a *earlyUnpacker) prepareSpare(key string) (dir string, err error) {
	mounts, err := a.snapshots.Prepare(a.ctx, key, "") // without a parent
	if err != nil {
		return "", err
	}
	return swappableDir(mounts)
}

// swappableDir is writableDir, but rejects a snapshot whose whiteout format differs from that of unpack.
func swappableDir(mounts []mount.Mount) (string, error) {
	if len(mounts) == 1 && slices.Contains(mounts[0].Options, "userxattr") {
		return "", errors.New("the snapshot stores whiteouts in user extended attributes")
	}
	return writableDir(mounts)
}

// writableDir is the directory that receives the writes to an active snapshot.
func writableDir(mounts []mount.Mount) (string, error) {
	if len(mounts) == 1 {
		if mounts[0].Type == "bind" {
			return mounts[0].Source, nil
		}
		for _, option := range mounts[0].Options {
			if dir, ok := strings.CutPrefix(option, "upperdir="); ok {
				return dir, nil
			}
		}
	}
	return "", errors.New("the snapshot is not a plain overlay")
}

// take removes and returns a layer, or nil. An image may list a layer twice, but it can be swapped in only once.
func (a *earlyUnpacker) take(d digest.Digest) *layer {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	l := a.layers[d]
	delete(a.layers, d)
	return l
}

// Differ wraps containerd's diff service to use the layers that [Ahead] has unpacked. It also flushes each layer
// to disk: containerd commits the snapshot durably without doing so, and a power failure would leave a committed
// layer with empty files.
type Differ struct{ client.DiffService }

// Apply implements [diff.Applier]. Its caller compares the digest with the image's.
func (s *Differ) Apply(ctx context.Context, d ocispec.Descriptor, mounts []mount.Mount, opts ...diff.ApplyOpt) (ocispec.Descriptor, error) {
	applied, err := s.apply(ctx, d, mounts, opts...)
	if err != nil {
		return applied, err
	}
	progress.Report(ctx) // containerd reports none within a layer
	dir, err := writableDir(mounts)
	if err != nil {
		return applied, err
	}
	return applied, syncFileSystem(dir)
}

func (s *Differ) apply(ctx context.Context, d ocispec.Descriptor, mounts []mount.Mount, opts ...diff.ApplyOpt) (ocispec.Descriptor, error) {
	a := unpackerFrom(ctx)
	if l := a.take(d.Digest); l != nil {
		err := l.swapInto(mounts)
		if err == nil {
			return l.archive, nil
		}
		a.log.Debug("falling back to containerd to unpack a layer", "layer", d.Digest, "error", err)
	}
	return s.DiffService.Apply(ctx, d, mounts, opts...)
}

// swapInto waits until l is unpacked, and atomically exchanges its directory with that of containerd's snapshot.
func (l *layer) swapInto(mounts []mount.Mount) error {
	<-l.done
	dir, err := swappableDir(mounts)
	if err := errors.Join(l.err, err); err != nil {
		return err
	}
	if l.whiteouts && mounts[0].Type == "bind" { // only a snapshot without a parent is a bind mount
		return errors.New("the lowest layer contains whiteouts, which would be visible")
	}
	return unix.Renameat2(unix.AT_FDCWD, l.dir, unix.AT_FDCWD, dir, unix.RENAME_EXCHANGE)
}
