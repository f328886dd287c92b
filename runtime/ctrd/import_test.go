//go:build integration

package ctrd_test

import (
	"archive/tar"
	"bytes"
	"context"
	"io"
	"testing"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/suite"
)

// Any pod may use an imported image, even if it replaces one that was pulled with credentials.
// Image.Pulled has the fingerprints of the credentials that each name was pulled with.
func TestAnImportOverAPulledName(t *testing.T) {
	m := newTestNode(t)
	auth := container.Auth{Username: "me", Password: "secret"}
	// A local registry (ctrd_test.go) publishes version "1" of the image, and requires auth. app is its full name.
	app := startRegistry(t)(t, "team/app:1", "1", auth)
	pulled, err := m.Pull(t.Context(), app, auth, nil)
	if err != nil || len(pulled.Pulled[app]) != 1 {
		t.Fatalf("pulled %+v, %v; want one fingerprint", pulled, err)
	}
	archive, err := suite.Busybox(app, v1.Config{Env: []string{"MINE=1"}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.Import(t.Context(), bytes.NewReader(archive)); err != nil {
		t.Fatal(err)
	}
	mine, err := m.Image(t.Context(), app)
	if err != nil || mine.ID == pulled.ID || len(mine.Pulled) > 0 {
		t.Errorf("got %+v, %v; want the imported image without fingerprints", mine, err)
	}

	// A failed import restores the name and its credential fingerprints.
	if pulled, err = m.Pull(t.Context(), app, auth, nil); err != nil {
		t.Fatal(err)
	}
	done := runGC(t, m)
	if _, err := m.Import(t.Context(), bytes.NewReader(unusableArchive(t, app))); err == nil {
		t.Error("Import accepted an image with an unreadable /etc/passwd")
	}
	done()
	if again, err := m.Image(t.Context(), app); err != nil || again.ID != pulled.ID || len(again.Pulled[app]) != 1 {
		t.Errorf("got %+v, %v; want the pulled image restored", again, err)
	}
}

// runGC runs containerd's garbage collector continuously until done is called.
func runGC(t *testing.T, m *testNode) (done func()) {
	t.Helper()
	c, err := client.New(m.config.Address, client.WithDefaultNamespace(m.config.Namespace))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for ctx.Err() == nil {
			l, err := c.LeasesService().Create(ctx, leases.WithRandomID())
			if err == nil {
				err = c.LeasesService().Delete(ctx, l, leases.SynchronousDelete)
			}
			if err != nil && ctx.Err() == nil {
				t.Error(err)
				return
			}
		}
	}()
	return func() {
		cancel()
		<-ended
		c.Close()
	}
}

// unusableArchive returns an image archive whose /etc/passwd is a symlink loop.
func unusableArchive(t *testing.T, tag string) []byte {
	t.Helper()
	var layer, archive bytes.Buffer
	w := tar.NewWriter(&layer)
	if err := w.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: "etc/passwd", Linkname: "passwd"}); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	l, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(layer.Bytes())), nil })
	if err != nil {
		t.Fatal(err)
	}
	img, err := suite.BusyboxImage(v1.Config{})
	if err != nil {
		t.Fatal(err)
	}
	if img, err = mutate.AppendLayers(img, l); err != nil {
		t.Fatal(err)
	}
	ref, err := name.NewTag(tag)
	if err != nil {
		t.Fatal(err)
	}
	if err := tarball.Write(ref, img, &archive); err != nil {
		t.Fatal(err)
	}
	return archive.Bytes()
}
