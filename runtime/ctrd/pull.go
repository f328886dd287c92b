package ctrd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/client"
	coreimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
	"github.com/containerd/log"
	"github.com/moby/sys/userns"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/sirupsen/logrus"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/progress"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/layers"
)

const (
	// labelPulledBy holds the fingerprints of the credentials that pulled an image name. An import removes it.
	labelPulledBy = "troupe.sh/pulled"

	stallMax = 5 * time.Minute // longest time without progress, as in containerd's CRI plugin
)

// Pull implements [container.Runtime].
func (r *Runtime) Pull(ctx context.Context, name string, auth container.Auth, p *container.Progress) (container.Image, error) {
	return r.pullImage(ctx, name, auth, p, false)
}

// PullAndRepair implements [container.Runtime].
func (r *Runtime) PullAndRepair(ctx context.Context, name string, auth container.Auth, p *container.Progress) (container.Image, error) {
	return r.pullImage(ctx, name, auth, p, true)
}

func (r *Runtime) pullImage(ctx context.Context, name string, auth container.Auth, p *container.Progress, repair bool) (container.Image, error) {
	full, err := container.ImageName(name)
	if err != nil {
		return container.Image{}, err
	}
	ctx = quiet(r.withNamespace(ctx))
	if err := r.pull(ctx, full, auth, p, repair); err != nil {
		return container.Image{}, fmt.Errorf("pull %s: %w", full, err)
	}
	r.images.invalidate()
	img, err := r.Unpack(ctx, full) // reads its users now, so that the first container need not wait
	if err != nil {
		return container.Image{}, fmt.Errorf("pull %s: %w", full, err)
	}
	return img, nil
}

// quiet discards the log of containerd's client, which repeats the returned errors.
func quiet(ctx context.Context) context.Context {
	l := logrus.New()
	l.SetOutput(io.Discard)
	return log.WithLogger(ctx, logrus.NewEntry(l))
}

// pull downloads and unpacks an image, and records which credentials pulled it. With repair, it also restores damaged
// files of an image that was already unpacked before this pull.
func (r *Runtime) pull(ctx context.Context, fullName string, auth container.Auth, p *container.Progress, repair bool) (err error) {
	began := time.Now()
	ctx, endLease, err := r.leasePull(ctx, fullName, auth)
	if err != nil {
		return err
	}
	defer func() { endLease(err) }()
	before, err := r.client.ImageService().Get(ctx, fullName)
	if err == nil {
		r.keepIfPinned(ctx, before)
	} else if !errdefs.IsNotFound(err) {
		return translateError(err)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	m := &meter{progress: p, last: time.Now()}
	stop := m.watchStall(stallMax, func(after time.Duration) {
		cancel(fmt.Errorf("the registry has sent nothing for %s: %w", after, container.ErrUnreachable))
	})
	defer stop()
	hosts, err := r.openHosts(ctx, fullName, auth, m)
	if err != nil {
		return err
	}
	defer hosts.close()
	resolver := hosts.resolver()
	// The proof keeps a registry from gaining access to stored private layers by only listing their digests.
	proof := &pullProof{Resolver: resolver, runtime: r, name: fullName, auth: auth}
	unpacking := ctx
	// Unpack layers early, except in a user namespace, where overlayfs has another whiteout format.
	if r.snapshotter == "overlayfs" && !userns.RunningInUserNS() {
		var end func()
		unpacking, end = layers.Ahead(ctx, r.snapshots, r.config.Log)
		defer end()
	}
	pulled, err := r.client.Pull(context.WithValue(unpacking, pullProofKey{}, proof), fullName,
		client.WithResolver(proof),
		client.WithPullUnpack,
		client.WithPullSnapshotter(r.snapshotter),
		client.WithImageHandlerWrapper(r.queueLayers(proof, p)),
		client.WithPullLabel(labelPulledBy, auth.Fingerprint()),
		client.WithImageHandler(r.beforeFetch(proof, p)),
	)
	if err == nil && repair {
		err = r.repair(ctx, pulled.Metadata(), began, func(layer ocispec.Descriptor) error {
			fetcher, err := resolver.Fetcher(ctx, fullName)
			if err == nil {
				_, err = remotes.FetchHandler(r.client.ContentStore(), fetcher)(ctx, layer)
			}
			return err
		})
	}
	if err != nil {
		if cause := context.Cause(ctx); cause != nil {
			err = cause
		}
		return hosts.explain(err)
	}
	for _, problem := range hosts.problems() {
		r.config.Log.Warn("pulled an image despite a problem with its registry's settings", "image", fullName, "error", problem)
	}
	// The pull has overwritten the label. The earlier credentials still count if they pulled the same content.
	if earlierFingerprints := before.Labels[labelPulledBy]; earlierFingerprints != "" && before.Target.Digest == pulled.Target().Digest {
		return r.mergeFingerprints(ctx, pulled.Metadata(), earlierFingerprints)
	}
	return nil
}

// mergeFingerprints adds the fingerprints of earlier pulls to a record's labelPulledBy.
func (r *Runtime) mergeFingerprints(ctx context.Context, record coreimages.Image, earlier string) error {
	const most = 32 // a label has 4,096 bytes
	record.Labels[labelPulledBy] = appendToList(earlier, strings.Split(record.Labels[labelPulledBy], ","), most)
	_, err := r.client.ImageService().Update(ctx, record, "labels."+labelPulledBy)
	return translateError(err)
}

// pullError wraps a registry's or containerd's error in the matching error of package container.
func pullError(err error) error {
	as := func(kind error) error { return fmt.Errorf("%w: %w", kind, err) }
	var status remoteerrors.ErrUnexpectedStatus
	var transport *url.Error
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, container.ErrUnreachable):
		return err
	case errors.Is(err, docker.ErrInvalidAuthorization):
		return as(container.ErrDenied)
	case errors.As(err, &status) && (status.StatusCode == http.StatusUnauthorized || status.StatusCode == http.StatusForbidden):
		return as(container.ErrDenied)
	case errors.As(err, &status) && (status.StatusCode >= 500 || status.StatusCode == http.StatusTooManyRequests), errors.As(err, &transport):
		return as(container.ErrUnreachable)
	case errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, layers.ErrWrongContent): // a download broke, and could not be resumed
		return as(container.ErrUnreachable)
	case errdefs.IsNotFound(err):
		return as(container.ErrNotFound)
	}
	return translateError(err)
}

// meter tracks downloads for progress and stall detection.
type meter struct {
	progress *container.Progress

	mu     sync.Mutex
	active int       // requests whose response is not closed yet
	last   time.Time // of the latest activity
}

// watchStall calls onStall if a request is open and no data has arrived for limit.
func (m *meter) watchStall(limit time.Duration, onStall func(time.Duration)) (stop func()) {
	done := make(chan struct{})
	go func() {
		tick := time.NewTicker(limit / 10)
		defer tick.Stop()
		for {
			select {
			case <-done:
				return
			case now := <-tick.C:
				m.mu.Lock()
				stalled := m.active > 0 && now.Sub(m.last) > limit
				m.mu.Unlock()
				if stalled {
					onStall(limit)
					return
				}
			}
		}
	}()
	return func() { close(done) }
}

// recordActivity resets the stall timer, and adds delta to the number of open requests.
func (m *meter) recordActivity(delta int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.active += delta
	m.last = time.Now()
}

// measure wraps a client's transport in wrap and in the meter. containerd may pass the same
// client again, or a copy of it.
func (m *meter) measure(c *http.Client, wrap func(http.RoundTripper) http.RoundTripper) {
	if _, ok := c.Transport.(*measuredTransport); !ok {
		c.Transport = &measuredTransport{m, wrap(c.Transport)}
	}
}

type measuredTransport struct {
	*meter
	next http.RoundTripper
}

// RoundTrip implements [http.RoundTripper].
func (m *measuredTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	m.recordActivity(1)
	response, err := m.next.RoundTrip(r)
	if err != nil {
		m.recordActivity(-1)
		return nil, err
	}
	limitTokenResponse(r, response)
	body := &measuredBody{ReadCloser: response.Body, meter: m.meter, blob: blobOf(r), request: r}
	if from, ok := strings.CutPrefix(response.Header.Get("Content-Range"), "bytes "); ok {
		from, _, _ = strings.Cut(from, "-")
		body.offset, _ = strconv.ParseInt(from, 10, 64)
	}
	response.Body = body
	return response, nil
}

var blobPath = regexp.MustCompile(`/blobs/(sha\d+:[0-9a-f]+)$`)

// blobOf is the blob that a request asks for, or a request that led to it by
// redirection.
func blobOf(r *http.Request) string {
	for r != nil {
		if r.Method == http.MethodGet {
			if found := blobPath.FindStringSubmatch(r.URL.Path); found != nil {
				return found[1]
			}
		}
		if r.Response == nil {
			break
		}
		r = r.Response.Request
	}
	return ""
}

type measuredBody struct {
	io.ReadCloser
	meter   *meter
	request *http.Request
	blob    string
	offset  int64
	once    sync.Once
}

// Read implements [io.Reader].
func (b *measuredBody) Read(to []byte) (int, error) {
	n, err := b.ReadCloser.Read(to)
	if n > 0 {
		b.meter.recordActivity(0)
		progress.Report(b.request.Context())
		b.offset += int64(n)
		if b.blob != "" {
			b.meter.progress.Here(b.blob, b.offset)
		}
	}
	return n, err
}

// Close implements [io.Closer].
func (b *measuredBody) Close() error {
	b.once.Do(func() { b.meter.recordActivity(-1) })
	return b.ReadCloser.Close()
}

// ImageDisk implements [container.Runtime].
func (r *Runtime) ImageDisk(ctx context.Context) (container.Disk, error) {
	root, err := r.images.root(r.withNamespace(ctx))
	if err != nil {
		return container.Disk{}, fmt.Errorf("find containerd's image directory: %w", err)
	}
	return diskOf(root)
}

// diskOf is the disk that holds a directory.
func diskOf(root string) (container.Disk, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(root, &fs); err != nil {
		return container.Disk{}, fmt.Errorf("check the free space for images in %s: %w", root, err)
	}
	return container.Disk{Size: int64(fs.Blocks) * fs.Bsize, Free: int64(fs.Bavail) * fs.Bsize, Inodes: int64(fs.Files), InodesFree: int64(fs.Ffree)}, nil
}
