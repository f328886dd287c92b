package layers

import (
	"context"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/plugins/content/local"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/internal/progress"
)

type blob struct{ *strings.Reader }

func (blob) Close() error { return nil }

// Nodes share image layers. A proof is an HMAC that shows that one node knows a layer's digest, and so has access to
// the image. Another node cannot replay it, and a client that is no node ("") gets nothing.
func TestServeRequiresTheNodesOwnProof(t *testing.T) {
	layer := digest.FromString("files")
	open := func(_ context.Context, _ string, wanted func(digest.Digest) bool) (content.ReaderAt, error) {
		if !wanted(layer) {
			return nil, fs.ErrNotExist
		}
		return blob{strings.NewReader("files")}, nil
	}
	for _, c := range []struct {
		client, proofOf string
		served          bool
	}{{"m1", "m1", true}, {"m2", "m1", false}, {"", "", false}} {
		w := httptest.NewRecorder()
		Serve(http.NotFoundHandler(), func(*http.Request) string { return c.client }, open).ServeHTTP(w, httptest.NewRequest(http.MethodGet, route+proof(layer, c.proofOf), nil))
		if (w.Body.String() == "files") != c.served {
			t.Errorf("%+v: unexpected body %s", c, w.Body)
		}
	}
}

// frozen is a node that starts a response and then stalls.
type frozen struct{}

func (frozen) RoundTrip(r *http.Request) (*http.Response, error) {
	body, w := io.Pipe()
	go func() {
		_, _ = w.Write([]byte("begun"))
		<-r.Context().Done()
		w.CloseWithError(r.Context().Err())
	}()
	return &http.Response{StatusCode: http.StatusOK, Body: body}, nil
}

// The node m1 fetches a layer of the repository "large" from m2, which stalls after the five bytes of "begun".
func TestStalledPeerTimesOut(t *testing.T) {
	store, err := local.NewStore(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		peers := NewPeers("m1", map[string]http.RoundTripper{"m2": frozen{}}, "large", store, slog.New(slog.DiscardHandler))
		from, received := time.Now(), int64(0)
		reports := 0
		ctx := progress.WithListener(t.Context(), func() { reports++ })
		if peers.Bring(ctx, ocispec.Descriptor{Digest: digest.FromString("large"), Size: 2 << 30}, func(n int64) { received = n }) || time.Since(from) != idleTimeout || received != 5 {
			t.Errorf("Bring returned after %s and %d bytes, want a failure after idleTimeout and 5 bytes", time.Since(from), received)
		}
		if reports != 1 {
			t.Errorf("the download reported progress %d times, want once", reports)
		}
	})
}
