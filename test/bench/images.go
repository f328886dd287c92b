package main

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// images measures pulls over a rate-limited link. One baseline is ctr. The other is the limit of network and disk:
// the slower of a plain download and of extracting the same files with tar.
func images(b *bench) {
	link, c := lab.NewSwitch(b), lab.StartContainerd(b)
	far := lab.NewHost(b, lab.Options{Switch: link})
	certs := filepath.Join(far.Dir, "certs")
	image, archives := toolchain(b)
	must.Succeed(b, far.ShareRegistry(certs, "far.test").Push("go:1", image))
	hosts, err := os.ReadFile(filepath.Join(certs, "far.test", "hosts.toml"))
	must.Succeed(b, err)
	registry := strings.Split(string(hosts), `"`)[1]
	address := strings.TrimPrefix(registry, "http://")
	must.Succeed(b, os.Rename(filepath.Join(certs, "far.test"), filepath.Join(certs, address))) // older versions of ctr ignore hosts.toml
	name := address + "/go:1"
	h := lab.Start(b, lab.Options{Containerd: c, Switch: link, Flags: []string{"--certs-dir", certs}})
	timed := func(all *[]time.Duration, f func()) {
		unix.Sync()
		from := time.Now()
		f()
		*all = append(*all, time.Since(from))
		h.Ctr("images", "rm", "--sync", name)
	}
	for _, megabits := range []int{200, 1000} {
		link.Slow(h, megabits*1000)
		var ours, raw, plain, disk []time.Duration
		for range 3 {
			timed(&ours, func() { h.Troupe("image", "pull", name) })
			timed(&raw, func() {
				h.Exec("ctr", "--address", c.Address, "--namespace", h.ID, "images", "pull", "--plain-http", name)
			})
			timed(&plain, func() { download(b, h, registry, image) })
			files := filepath.Join(h.Dir, "files")
			timed(&disk, func() { untar(b, files, archives) })
			must.Succeed(b, os.RemoveAll(files))
		}
		what := fmt.Sprintf("a pull at %d Mbit/s", megabits)
		slower := "download"
		if percentile(disk, 50) > percentile(plain, 50) {
			slower, plain = "tar", disk
		}
		b.ratio(what, ours, slower, plain, 1/0.9)
		b.ratio(what, ours, "raw", raw, 1)
	}
}

func download(b *bench, h *lab.Host, registry string, image v1.Image) {
	manifest, err := image.Manifest()
	must.Succeed(b, err)
	f, err := os.Create(filepath.Join(h.Dir, "layers"))
	must.Succeed(b, err)
	defer os.Remove(f.Name())
	defer f.Close()
	client := h.HTTP()
	client.Timeout = waitTimeout
	for _, layer := range manifest.Layers {
		answer, err := client.Get(registry + "/v2/go/blobs/" + layer.Digest.String())
		must.Succeed(b, err)
		_, err = io.CopyN(f, answer.Body, layer.Size)
		must.Succeed(b, err)
		answer.Body.Close()
	}
	must.Succeed(b, f.Sync())
}

func untar(b *bench, dir string, archives [][]byte) {
	for i, archive := range archives {
		dir := filepath.Join(dir, fmt.Sprint(i))
		must.Succeed(b, os.MkdirAll(dir, 0o700))
		c := exec.CommandContext(context.Background(), "tar", "-x", "-C", dir)
		c.Stdin = bytes.NewReader(archive)
		must.Succeed(b, c.Run())
	}
}

// toolchain builds an image of GOROOT, which has a few large binaries and many small text files.
func toolchain(b *bench) (image v1.Image, archives [][]byte) {
	root, err := exec.CommandContext(context.Background(), "go", "env", "GOROOT").Output()
	must.Succeed(b, err)
	image = empty.Image
	for _, folder := range []string{"src", "pkg", "bin", "lib"} {
		var plain bytes.Buffer
		w := tar.NewWriter(&plain)
		must.Succeed(b, w.AddFS(os.DirFS(filepath.Join(strings.TrimSpace(string(root)), folder))))
		must.Succeed(b, w.Close())
		archives = append(archives, plain.Bytes())
		layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(plain.Bytes())), nil }, tarball.WithCompressedCaching)
		must.Succeed(b, err)
		image, err = mutate.AppendLayers(image, layer)
		must.Succeed(b, err)
	}
	return image, archives
}
