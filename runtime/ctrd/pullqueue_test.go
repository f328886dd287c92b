//go:build integration

package ctrd_test

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

// layerRegistry serves one image per repository, and records the requests for layers.
type layerRegistry struct {
	t      *testing.T
	host   string
	images map[string]*rawRegistry
	layers map[digest.Digest][]byte
	// intercept, if not nil, reports whether it has handled a request for a layer.
	intercept func(w http.ResponseWriter, r *http.Request, layer digest.Digest) bool

	mu     sync.Mutex
	ranges map[digest.Digest][]string // the Range header of each request
}

func newLayerRegistry(t *testing.T) *layerRegistry {
	r := &layerRegistry{t: t, images: map[string]*rawRegistry{}, layers: map[digest.Digest][]byte{}, ranges: map[digest.Digest][]string{}}
	server := httptest.NewServer(r)
	t.Cleanup(server.Close)
	r.host = server.Listener.Addr().String()
	return r
}

func (r *layerRegistry) publish(repository string, plain [][]byte) (name string, blobs []ocispec.Descriptor) {
	img := newRawRegistry(r.t)
	var diffIDs []digest.Digest
	for _, layer := range plain {
		blob := img.addLayer(layer)
		r.layers[blob.Digest] = img.blobs[blob.Digest]
		blobs = append(blobs, blob)
		diffIDs = append(diffIDs, digest.FromBytes(layer))
	}
	img.setManifest(img.addConfig(diffIDs...), blobs...)
	r.images[repository] = img
	return r.host + "/" + repository + ":1", blobs
}

func (r *layerRegistry) ServeHTTP(w http.ResponseWriter, q *http.Request) {
	layer := digest.Digest(path.Base(q.URL.Path))
	if r.layers[layer] == nil {
		r.images[strings.Split(q.URL.Path, "/")[2]].ServeHTTP(w, q)
		return
	}
	r.mu.Lock()
	r.ranges[layer] = append(r.ranges[layer], q.Header.Get("Range"))
	r.mu.Unlock()
	if r.intercept == nil || !r.intercept(w, q, layer) {
		http.ServeContent(w, q, "", time.Time{}, bytes.NewReader(r.layers[layer]))
	}
}

// fromStart counts the requests for a layer that resume nothing.
func (r *layerRegistry) fromStart(layer digest.Digest) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(slices.DeleteFunc(slices.Clone(r.ranges[layer]), func(from string) bool { return from != "" }))
}

func (r *layerRegistry) wantEachLayerOnce() {
	r.t.Helper()
	for layer := range r.layers {
		if n := r.fromStart(layer); n != 1 {
			r.t.Errorf("layer %s was downloaded %d times, want once", layer, n)
		}
	}
}

// resetHalfway sends half of a layer, and resets the connection.
func (r *layerRegistry) resetHalfway(w http.ResponseWriter, layer digest.Digest) {
	blob := r.layers[layer]
	w.Header().Set("Content-Length", strconv.Itoa(len(blob)))
	_, _ = w.Write(blob[:len(blob)/2])
	conn, _, err := http.NewResponseController(w).Hijack()
	if err == nil {
		err = errors.Join(conn.(*net.TCPConn).SetLinger(0), conn.Close())
	}
	if err != nil {
		r.t.Error(err)
	}
}

func noiseLayers(t *testing.T, count int) (all [][]byte) {
	for range count {
		data := make([]byte, 32<<10)
		_, _ = rand.Read(data)
		var plain bytes.Buffer
		w := tar.NewWriter(&plain)
		headerErr := w.WriteHeader(&tar.Header{Name: rand.Text(), Size: int64(len(data))})
		_, err := w.Write(data)
		if err := errors.Join(headerErr, err, w.Close()); err != nil {
			t.Fatal(err)
		}
		all = append(all, plain.Bytes())
	}
	return all
}

func TestConcurrentPullsShareThreeDownloads(t *testing.T) {
	m, r, base := newTestNode(t), newLayerRegistry(t), noiseLayers(t, 8)
	var running atomic.Int32
	r.intercept = func(http.ResponseWriter, *http.Request, digest.Digest) bool {
		defer running.Add(-1)
		if n := running.Add(1); n > 3 {
			t.Errorf("%d concurrent downloads, want at most 3", n)
		}
		time.Sleep(100 * time.Millisecond) // the link's latency
		return false
	}
	a, _ := r.publish("a", slices.Concat(base, noiseLayers(t, 1)))
	b, _ := r.publish("b", slices.Concat(base, noiseLayers(t, 1)))
	var pulls sync.WaitGroup
	for _, name := range []string{a, b} {
		pulls.Go(func() {
			if _, err := m.Pull(t.Context(), name, container.Auth{Username: "ann", Password: "a"}, nil); err != nil {
				t.Error(err)
			}
		})
	}
	pulls.Wait()
	r.wantEachLayerOnce()
}

func TestASlowRegistryDoesNotBlockTheSameLayerFromAnother(t *testing.T) {
	m, slow, fast, plain := newTestNode(t), newLayerRegistry(t), newLayerRegistry(t), noiseLayers(t, 1)
	slowName, _ := slow.publish("app", plain)
	fastName, _ := fast.publish("app", plain)
	slow.intercept = func(http.ResponseWriter, *http.Request, digest.Digest) bool {
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		if _, err := m.Pull(ctx, fastName, container.Auth{}, nil); err != nil {
			t.Errorf("the pull from the fast registry: %v", err)
		}
		return false
	}
	if _, err := m.Pull(t.Context(), slowName, container.Auth{}, nil); err != nil {
		t.Errorf("the pull from the slow registry: %v", err)
	}
}

func TestALayersOwnURLDoesNotBlockItsRegistry(t *testing.T) {
	m, r, plain := newTestNode(t), newLayerRegistry(t), noiseLayers(t, 1)
	name, blobs := r.publish("app", plain)
	slow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		if _, err := m.Pull(ctx, name, container.Auth{}, nil); err != nil {
			t.Errorf("the pull from the registry: %v", err)
		}
		_, _ = w.Write(r.layers[blobs[0].Digest])
	}))
	defer slow.Close()
	foreignName, _ := r.publish("foreign", plain)
	blobs[0].URLs = []string{slow.URL}
	foreign := r.images["foreign"]
	foreign.setManifest(foreign.addConfig(digest.FromBytes(plain[0])), blobs...)
	if _, err := m.Pull(t.Context(), foreignName, container.Auth{}, nil); err != nil {
		t.Errorf("the pull from the layer's URL: %v", err)
	}
	r.wantEachLayerOnce()
}

func TestAPullOutlivesTheCancelledPullThatItWaitsFor(t *testing.T) {
	m, r, plain := newTestNode(t), newLayerRegistry(t), noiseLayers(t, 1)
	first, _ := r.publish("first", plain)
	second, _ := r.publish("second", plain)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	result := make(chan error, 1)
	r.intercept = func(_ http.ResponseWriter, q *http.Request, _ digest.Digest) bool {
		if !strings.Contains(q.URL.Path, "/first/") {
			return false
		}
		var progress container.Progress
		go func() {
			_, err := m.Pull(t.Context(), second, container.Auth{}, &progress)
			result <- err
		}()
		for progress.Step().Layers == 0 && len(result) == 0 { // until the second pull has queued the layer
			time.Sleep(10 * time.Millisecond)
		}
		cancel()
		return true
	}
	if _, err := m.Pull(ctx, first, container.Auth{}, nil); !errors.Is(err, context.Canceled) {
		t.Fatalf("the first pull: got %v, want it cancelled", err)
	}
	if err := <-result; err != nil {
		t.Errorf("the second pull: %v", err)
	}
}

// By the first configuration both layers are missing. containerd uses the second, and requests only the upper layer.
func TestAManifestWithTwoConfigurationsDoesNotHang(t *testing.T) {
	m, r, plain := newTestNode(t), newLayerRegistry(t), noiseLayers(t, 2)
	base, _ := r.publish("base", plain[:1])
	name, blobs := r.publish("app", plain)
	img, lower, upper := r.images["app"], digest.FromBytes(plain[0]), digest.FromBytes(plain[1])
	ignored := img.addConfig(upper, lower)
	ignored.MediaType = "application/json"
	img.setManifest(ignored, append(blobs, img.addConfig(lower, upper))...)
	if _, err := m.Pull(t.Context(), base, container.Auth{}, nil); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if _, err := m.Pull(ctx, name, container.Auth{}, nil); err == nil || ctx.Err() != nil {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestAResetDownloadResumes(t *testing.T) {
	m, r := newTestNode(t), newLayerRegistry(t)
	name, _ := r.publish("app", noiseLayers(t, 2))
	r.intercept = func(w http.ResponseWriter, q *http.Request, layer digest.Digest) bool {
		first := q.Header.Get("Range") == ""
		if first {
			r.resetHalfway(w, layer)
		}
		return first
	}
	if _, err := m.Pull(t.Context(), name, container.Auth{}, nil); err != nil {
		t.Fatal(err)
	}
	r.wantEachLayerOnce()
}

// The registry sends one and a half layers, and then asks for a long pause.
func TestAnInterruptedPullIsKeptOnlyForItsCredentials(t *testing.T) {
	m, r, plain := newTestNode(t), newLayerRegistry(t), noiseLayers(t, 2)
	name, blobs := r.publish("app", plain)
	c, err := client.New(m.config.Address, client.WithDefaultNamespace(m.config.Namespace))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var recovered atomic.Bool
	r.intercept = func(w http.ResponseWriter, q *http.Request, layer digest.Digest) bool {
		switch {
		case recovered.Load() || layer == blobs[0].Digest:
			return false
		case q.Header.Get("Range") == "":
			for range time.Tick(10 * time.Millisecond) { // until the first layer is stored
				if _, err := c.ContentStore().Info(q.Context(), blobs[0].Digest); err == nil || q.Context().Err() != nil {
					break
				}
			}
			r.resetHalfway(w, layer)
		default:
			w.Header().Set("Retry-After", "60")
			w.WriteHeader(http.StatusTooManyRequests)
		}
		return true
	}
	owner := container.Auth{Username: "owner", Password: "secret"}
	if _, err := m.Pull(t.Context(), name, owner, nil); !errors.Is(err, container.ErrUnreachable) {
		t.Fatalf("got %v, want ErrUnreachable", err)
	}

	other := newRawRegistry(t)
	other.setManifest(other.addConfig(digest.FromBytes(plain[0])), blobs[0])
	if _, err := m.Pull(t.Context(), other.start(), container.Auth{Username: "other", Password: "o"}, nil); err == nil {
		t.Error("other credentials got the finished layer from a registry that lacks it")
	}

	lease, err := c.LeasesService().Create(t.Context(), leases.WithRandomID())
	if err == nil {
		err = c.LeasesService().Delete(t.Context(), lease, leases.SynchronousDelete) // collects garbage
	}
	if err != nil {
		t.Fatal(err)
	}
	m.Close()
	m.Runtime = m.connect(t)
	recovered.Store(true)
	if _, err := m.Pull(t.Context(), name, owner, nil); err != nil {
		t.Fatal(err)
	}
	r.wantEachLayerOnce()
}

func TestACredentialSourceDoesNotFollowATag(t *testing.T) {
	m, r := newTestNode(t), newLayerRegistry(t)
	name, _ := r.publish("app", noiseLayers(t, 1))
	pull := func() container.Image {
		img, err := m.Pull(t.Context(), name, container.Auth{Username: "ann", Password: "a"}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return img
	}
	if err := m.RecordSources(t.Context(), pull().ID, []string{"secret"}); err != nil {
		t.Fatal(err)
	}
	if got := pull().Pulled[name]; !slices.Contains(got, "secret") {
		t.Errorf("the same image has %v, want the source", got)
	}
	r.publish("app", noiseLayers(t, 1))
	if got := pull().Pulled[name]; slices.Contains(got, "secret") {
		t.Errorf("the tag's next image has %v, want no source", got)
	}
}
