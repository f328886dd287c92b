//go:build integration

package ctrd_test

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/opencontainers/go-digest"

	"github.com/troupe-sh/troupe/internal/progress"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/suite"
)

// newTestNode (ctrd_test.go) uses a real containerd, into which busybox was imported rather than pulled. Closing and
// connecting it again applies a changed configuration.

// publishLayers publishes busybox with additional layers, and returns its name and the image.
func publishLayers(t *testing.T, layers ...[]tar.Header) (string, v1.Image) {
	t.Helper()
	img, err := suite.BusyboxImage(v1.Config{})
	for _, headers := range layers {
		var plain bytes.Buffer
		w := tar.NewWriter(&plain)
		for _, h := range headers {
			err = errors.Join(err, w.WriteHeader(&h))
		}
		if err := errors.Join(err, w.Close()); err != nil {
			t.Fatal(err)
		}
		var layer v1.Layer
		if layer, err = tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(plain.Bytes())), nil }); err == nil {
			img, err = mutate.AppendLayers(img, layer)
		}
	}
	r := suite.NewRegistry()
	server := httptest.NewServer(r)
	t.Cleanup(server.Close)
	if err := errors.Join(err, r.Push("app:1", img)); err != nil {
		t.Fatal(err)
	}
	return strings.TrimPrefix(server.URL, "http://") + "/app:1", img
}

// Layers are unpacked independently, and must give the same files as if applied in order. ".wh.NAME" deletes a file,
// and ".wh..wh..opq" empties a directory. A layer without its parent directories falls back to containerd.
func TestLayersAreUnpackedInParallel(t *testing.T) {
	m := newTestNode(t)
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	m.Close()
	m.config.Log = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	m.Runtime = m.connect(t)
	top := tar.Header{Name: "./x/", Mode: 0o755}
	twice := []tar.Header{top, {Name: "x/twice", Mode: 0o666}}
	name, _ := publishLayers(t,
		[]tar.Header{top, {Name: "x/gone"}, {Name: "x/emptied/", Mode: 0o700}, {Name: "x/emptied/old"}, {Name: "x/own/", Mode: 0o750, Uid: 7}},
		twice,
		[]tar.Header{
			top,
			{Name: "x/.wh.gone"},
			{Name: "x/.wh.twice"},
			{Name: "x/emptied/", Mode: 0o1777},
			{Name: "x/emptied/.wh..wh..opq"},
			{Name: "x/emptied/new", Mode: 0o4755, Uid: 8},
			{Name: "x/link", Typeflag: tar.TypeLink, Linkname: "x/emptied/new", Mode: 0o4755, Uid: 8},
		},
		[]tar.Header{{Name: "x/own/file", Mode: 0o600}}, // its parent directories must keep their modes and owners
		twice,
	)
	var advanced atomic.Bool
	if _, err := m.Pull(progress.WithListener(t.Context(), func() { advanced.Store(true) }), name, container.Auth{}, nil); err != nil {
		t.Fatal(err)
	}
	if !advanced.Load() {
		t.Error("the pull from the registry reported no progress")
	}
	if err := m.Configure(t.Context(), suite.Network); err != nil {
		t.Fatal(err)
	}
	m.sandbox(t, sandboxSpec("layers"))
	s := m.spec("layers", "c", "cd /x; stat -c '%n %a %u' * */*")
	s.Image = name
	// Each line is "NAME MODE UID". The third layer deletes "twice", and the fifth restores it.
	const want = "emptied 1777 0\nlink 4755 8\nown 750 7\ntwice 666 0\nemptied/new 4755 8\nown/file 600 0"
	if got := m.output(t, s); strings.TrimSpace(got) != want {
		t.Errorf("the container sees\n%s\nwant\n%s", got, want)
	}
	if logged, _ := os.ReadFile(log.Name()); bytes.Count(logged, []byte("falling back to containerd")) != 1 {
		t.Errorf("want exactly one layer to fall back, got the log:\n%s", logged)
	}
	left, err := exec.CommandContext(t.Context(), "ctr", "-a", m.config.Address, "-n", m.config.Namespace, "snapshots", "ls").CombinedOutput()
	if err != nil || bytes.Contains(left, []byte("troupe-layer")) {
		t.Errorf("want no temporary snapshots: %v: %s", err, left)
	}
}

// liar is a peer that claims to have every layer and sends wrong content.
type liar struct{ sent chan struct{} }

func (l liar) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodGet {
		l.sent <- struct{}{}
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(make([]byte, 1<<20)))}, nil
}

// A pull tries other nodes first, and uses the registry if they send wrong data. A node in turn serves only layers,
// and only for the repository from which it has pulled them.
func TestLayerSharingBetweenNodes(t *testing.T) {
	m, other := newTestNode(t), liar{make(chan struct{}, 10)}
	m.Close()
	m.config.Peers = func() map[string]http.RoundTripper { return map[string]http.RoundTripper{"other": other} }
	m.Runtime = m.connect(t)
	name, img := publishLayers(t, []tar.Header{{Name: m.config.Namespace}})
	if _, err := m.Pull(t.Context(), name, container.Auth{}, nil); err != nil || len(other.sent) == 0 {
		t.Fatalf("pull: %d requests to the bad peer, error %v; want at least one, and success", len(other.sent), err)
	}
	manifest, _ := img.Manifest()
	whole, _ := img.Digest()
	repository, last := strings.TrimSuffix(name, ":1"), manifest.Layers[len(manifest.Layers)-1].Digest
	for what, c := range map[string]struct {
		repository string
		blob       v1.Hash
		want       error
	}{
		"a layer":                    {repository, last, nil},
		"another repository's layer": {repository + "2", last, container.ErrNotFound},
		"an imported layer":          {"docker.io/library/busybox", manifest.Layers[0].Digest, container.ErrNotFound},
		"the manifest":               {repository, whole, container.ErrNotFound},
		"the configuration":          {repository, manifest.Config.Digest, container.ErrNotFound},
	} {
		if _, err := m.Layer(t.Context(), c.repository, func(d digest.Digest) bool { return d.String() == c.blob.String() }); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", what, err, c.want)
		}
	}
}
