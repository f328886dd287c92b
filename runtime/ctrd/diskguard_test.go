//go:build integration

package ctrd_test

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/ctrd"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/layers"
)

// nodeWithSmallDisk returns a node with its own file system of 4 GiB, and a function that leaves spare bytes above the
// level at which the disk is close to pressure.
func nodeWithSmallDisk(t *testing.T) (m *testNode, leaveSpare func(spare int64)) {
	const name = "small"
	file, data := filepath.Join(t.TempDir(), "disk"), filepath.Join(base, name, "data")
	for _, c := range [][]string{{"mkdir", "-p", data}, {"truncate", "-s", "4G", file}, {"mkfs.ext4", "-q", "-m0", file}, {"mount", "-o", "loop", file, data}} {
		if out, err := exec.Command(c[0], c[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", c, err, out)
		}
	}
	t.Cleanup(func() { _ = unix.Unmount(data, unix.MNT_DETACH) })
	m, d, _ := nodeWithOwnContainerd(t, name)
	t.Cleanup(func() { _ = d.Stop(context.Background()) })
	m.restart(t, func(c *ctrd.Config) { c.Node = name })
	return m, func(spare int64) {
		filler, err := os.Create(filepath.Join(data, "filler"))
		if err != nil {
			t.Fatal(err)
		}
		defer filler.Close()
		disk, err := m.ImageDisk(t.Context())
		if err == nil {
			err = unix.Fallocate(int(filler.Fd()), 0, 0, disk.Free-host.StorageLow(disk.Size)-spare)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// interrupted calls halfway when half of a layer has been read.
func interrupted(layer []byte, halfway func()) io.Reader {
	call := readerFunc(func([]byte) (int, error) { halfway(); return 0, io.EOF })
	return io.MultiReader(bytes.NewReader(layer[:len(layer)/2]), call, bytes.NewReader(layer[len(layer)/2:]))
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// push sends an image with one new layer of 32 MiB. restricted makes it a tenant's push, and halfway runs in the middle
// of the layer.
func (m *testNode) push(t *testing.T, restricted bool, halfway func()) (pushed imagecatalog.Entry, err error) {
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	if err := w.WriteHeader(&tar.Header{Name: "random", Size: 32 << 20}); err != nil {
		t.Fatal(err)
	}
	if _, err := io.CopyN(w, rand.Reader, 32<<20); err != nil || w.Close() != nil {
		t.Fatal(err)
	}
	id := digest.FromBytes(layer.Bytes())
	err = m.Receive(t.Context(), layers.Upload{
		Config: fmt.Appendf(nil, `{"rootfs": {"type": "layers", "diff_ids": [%q]}}`, id), DiffIDs: []digest.Digest{id}, Restricted: restricted,
		Request: func([]int) error { return nil },
		Next:    func() io.Reader { return interrupted(layer.Bytes(), halfway) },
	}, func(e imagecatalog.Entry) error {
		pushed = e
		pushed.Name, pushed.Arch = "example.com/"+id.Encoded()[:8]+":1", "amd64"
		return m.NameCopy(t.Context(), imagecatalog.Copy{Entry: pushed})
	})
	return pushed, err
}

// holder is a peer that serves the blobs of one image from a node.
type holder struct {
	node    *testNode
	client  string
	image   imagecatalog.Entry
	halfway func() // of the layer
}

func (h holder) RoundTrip(r *http.Request) (*http.Response, error) {
	open := func(ctx context.Context, _ string, wanted func(digest.Digest) bool) (layers.Blob, error) {
		return h.node.ClusterBlob(ctx, h.image.Manifest, wanted)
	}
	w := httptest.NewRecorder()
	layers.Serve(http.NotFoundHandler(), func(*http.Request) string { return h.client }, open).ServeHTTP(w, r)
	content := w.Body.Bytes()
	var body io.Reader = bytes.NewReader(content)
	if len(content) > 1<<20 {
		body = interrupted(content, h.halfway)
	}
	return &http.Response{StatusCode: w.Code, Body: io.NopCloser(body)}, nil
}

// Disk pressure evicts pods. So a tenant's push (restricted) and a background replica must fail before they cause it,
// even if the space vanishes halfway through. An administrator's push and a download that a pod needs proceed.
func TestTenantsImagesLeaveTheDiskOutOfPressure(t *testing.T) {
	m, leaveSpare := nodeWithSmallDisk(t)
	nothing := func() {}
	// The 32 MiB layer fits in 64 MiB of spare space, but not in 2 MiB. A concurrent transfer takes all the spare space
	// and 64 MiB more.
	concurrentTransfer := func() { leaveSpare(-64 << 20) }
	expect := func(what string, err error, fits bool) {
		t.Helper()
		if fits && err != nil || !fits && (err == nil || !strings.Contains(err.Error(), "must keep")) {
			t.Errorf("%s: got the error %v, want it to fit: %t", what, err, fits)
		}
	}
	for _, c := range []struct {
		name       string
		restricted bool
		spare      int64
		halfway    func()
		fits       bool
	}{
		{"a tenant, with space", true, 64 << 20, nothing, true},
		{"a tenant, without space", true, 2 << 20, nothing, false},
		{"an administrator", false, 2 << 20, nothing, true},
		{"a tenant, beside another transfer", true, 64 << 20, concurrentTransfer, false},
	} {
		leaveSpare(c.spare)
		_, err := m.push(t, c.restricted, c.halfway)
		expect("a push by "+c.name, err, c.fits)
	}

	// The small node now copies an image from another node. The last argument of expect is whether it must fit.
	other := newTestNode(t)
	e, err := other.push(t, false, nothing)
	if err != nil {
		t.Fatal(err)
	}
	peers := func(halfway func()) []layers.Nodes {
		return []layers.Nodes{{"other": holder{other, m.config.Node, e, halfway}}}
	}
	name := func() error { return nil }
	leaveSpare(2 << 20)
	expect("a replica without space", m.ReplicateCopy(t.Context(), e, peers(nothing), name), false)
	leaveSpare(64 << 20)
	expect("a replica beside another transfer", m.ReplicateCopy(t.Context(), e, peers(concurrentTransfer), name), false)
	expect("a download for a pod or a backup", m.FetchCopy(t.Context(), e, peers(nothing), nil, name), true)
}
