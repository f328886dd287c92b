//go:build integration && long

package registries_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/internal/must"
)

const (
	kib = 1 << 10
	mib = 1 << 20
	gib = 1 << 30
)

type blob struct {
	ocispec.Descriptor
	file string
}

type layer struct {
	blob
	diffID digest.Digest
	check  string // a shell command that succeeds if the layer is unpacked correctly
}

// image is a list of layers, lowest first. Its command checks each layer, and exits.
type image []layer

func newBlob(t *testing.T, mediaType string, data []byte) blob {
	file := filepath.Join(t.TempDir(), "blob")
	must.Succeed(t, os.WriteFile(file, data, 0o644))
	return blob{ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(data), Size: int64(len(data))}, file}
}

// fileLayer returns a gzip layer with one file.
func fileLayer(t *testing.T, name string, data []byte) layer {
	var compressed bytes.Buffer
	compressor := must.Get(gzip.NewWriterLevel(&compressed, gzip.BestSpeed))(t)
	diffID := digest.Canonical.Digester()
	archive := tar.NewWriter(io.MultiWriter(compressor, diffID.Hash()))
	must.Succeed(t, archive.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(data))}))
	must.Get(archive.Write(data))(t)
	must.Succeed(t, archive.Close(), compressor.Close())
	return layer{
		blob:   newBlob(t, ocispec.MediaTypeImageLayerGzip, compressed.Bytes()),
		diffID: diffID.Digest(),
		check:  fmt.Sprintf("echo '%x  /%s' | /busybox sha256sum -c", sha256.Sum256(data), name),
	}
}

// zeroLayer returns an uncompressed layer with a file of zeros. The blob is a sparse file, so it takes no space in a registry.
func zeroLayer(t *testing.T, size int64) layer {
	const headerAndTrailer = 3 * 512
	file := must.Get(os.Create(filepath.Join(t.TempDir(), "blob")))(t)
	defer file.Close()
	must.Succeed(t, tar.NewWriter(file).WriteHeader(&tar.Header{Name: "zeros", Mode: 0o644, Size: size}))
	d := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Size: size + headerAndTrailer}
	must.Succeed(t, file.Truncate(d.Size))
	d.Digest = must.Get(digest.FromReader(io.NewSectionReader(file, 0, d.Size)))(t)
	return layer{blob{d, file.Name()}, d.Digest, fmt.Sprintf("[ `/busybox stat -c %%s /zeros` = %d ]", size)}
}

func busybox(t *testing.T) image {
	program := must.Get(exec.LookPath("busybox"))(t)
	return image{fileLayer(t, "busybox", must.Get(os.ReadFile(program))(t))}
}

// extend returns a copy of the image with further layers of random bytes.
func (img image) extend(t *testing.T, layers, size int) image {
	extended := append(image{}, img...)
	for range layers {
		data := make([]byte, size)
		rand.Read(data)
		extended = append(extended, fileLayer(t, rand.Text(), data))
	}
	return extended
}

func (img image) size() (total int64) {
	for _, l := range img {
		total += l.Size
	}
	return total
}

func (img image) metadata(t *testing.T) (manifest, config blob) {
	m := ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest}
	c := ocispec.Image{Platform: ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH}, RootFS: ocispec.RootFS{Type: "layers"}}
	var checks []string
	for _, l := range img {
		m.Layers = append(m.Layers, l.Descriptor)
		c.RootFS.DiffIDs = append(c.RootFS.DiffIDs, l.diffID)
		checks = append(checks, l.check)
	}
	c.Config.Entrypoint = []string{"/busybox", "sh", "-ec", strings.Join(checks, "\n")}
	config = newBlob(t, ocispec.MediaTypeImageConfig, must.Get(json.Marshal(c))(t))
	m.Config = config.Descriptor
	return newBlob(t, m.MediaType, must.Get(json.Marshal(m))(t)), config
}
