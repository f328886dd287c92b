package layers

import (
	"context"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/opencontainers/go-digest"
)

type blob struct{ *strings.Reader }

func (blob) Close() error { return nil }

func TestWhoGetsALayer(t *testing.T) {
	layer := digest.FromString("files")
	open := func(_ context.Context, _ string, wanted func(digest.Digest) bool) (content.ReaderAt, error) {
		if !wanted(layer) {
			return nil, fs.ErrNotExist
		}
		return blob{strings.NewReader("files")}, nil
	}
	for _, c := range []struct {
		asker, proofOf string
		gets           bool
	}{{"m1", "m1", true}, {"m2", "m1", false}, {"", "", false}} {
		w := httptest.NewRecorder()
		Serve(http.NotFoundHandler(), func(*http.Request) string { return c.asker }, open).ServeHTTP(w, httptest.NewRequest(http.MethodGet, route+proof(layer, c.proofOf), nil))
		if (w.Body.String() == "files") != c.gets {
			t.Errorf("%+v: %s", c, w.Body)
		}
	}
}
