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

// What is imported is anybody's, also under a name that a registry gave to one.
func TestAnImportOverAPulledName(t *testing.T) {
	m := fresh(t)
	auth := container.Auth{Username: "me", Password: "secret"}
	app := offering(t)(t, "team/app:1", "1", auth)
	pulled, err := m.Pull(t.Context(), app, auth, nil)
	if err != nil || len(pulled.Pulled[app]) != 1 {
		t.Fatalf("%+v, %v", pulled, err)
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
		t.Errorf("%+v, %v", mine, err)
	}

	// One that cannot be used gives the name back, and whom it was given to.
	if pulled, err = m.Pull(t.Context(), app, auth, nil); err != nil {
		t.Fatal(err)
	}
	done := collecting(t, m)
	if _, err := m.Import(t.Context(), bytes.NewReader(unusable(t, app))); err == nil {
		t.Error("an image whose accounts cannot be read")
	}
	done()
	if again, err := m.Image(t.Context(), app); err != nil || again.ID != pulled.ID || len(again.Pulled[app]) != 1 {
		t.Errorf("%+v, %v", again, err)
	}
}

// collecting has containerd throw away what nobody needs, again and again until done.
func collecting(t *testing.T, m *machine) (done func()) {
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

// unusable is an image whose accounts are a link to themselves.
func unusable(t *testing.T, tag string) []byte {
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
