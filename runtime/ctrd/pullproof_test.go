//go:build integration

package ctrd_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/layers"
)

// containerd stores content by digest, and skips what it already has. A tenant who knows only the digests of another's
// private image must not get it that way: the tenant's registry or push must supply the content as proof. A diff ID is
// the digest of an uncompressed layer. newTestNode (ctrd_test.go) uses a real containerd.

// rawRegistry serves one manifest under every name, whether or not it has the manifest's blobs.
type rawRegistry struct {
	t        *testing.T
	auth     container.Auth
	manifest ocispec.Descriptor
	blobs    map[digest.Digest][]byte
	served   sync.Map // digests
}

func newRawRegistry(t *testing.T) *rawRegistry {
	return &rawRegistry{t: t, blobs: map[digest.Digest][]byte{}}
}

func (r *rawRegistry) add(mediaType string, blob []byte) ocispec.Descriptor {
	r.blobs[digest.FromBytes(blob)] = blob
	return ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(blob), Size: int64(len(blob))}
}

func (r *rawRegistry) addLayer(plain []byte) ocispec.Descriptor {
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err := w.Write(plain)
	if err := errors.Join(err, w.Close()); err != nil {
		r.t.Fatal(err)
	}
	return r.add(ocispec.MediaTypeImageLayerGzip, packed.Bytes())
}

func (r *rawRegistry) addConfig(diffIDs ...digest.Digest) ocispec.Descriptor {
	return r.add(ocispec.MediaTypeImageConfig, configOf(r.t, diffIDs...))
}

func (r *rawRegistry) setManifest(config ocispec.Descriptor, blobs ...ocispec.Descriptor) {
	m := ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest, Config: config, Layers: blobs}
	r.manifest = r.add(m.MediaType, marshal(r.t, m))
}

// start returns the name of the image.
func (r *rawRegistry) start() string {
	server := httptest.NewServer(r)
	r.t.Cleanup(server.Close)
	return strings.TrimPrefix(server.URL, "http://") + "/app:1"
}

func (r *rawRegistry) ServeHTTP(w http.ResponseWriter, q *http.Request) {
	if user, password, _ := q.BasicAuth(); r.auth != (container.Auth{Username: user, Password: password}) {
		w.Header().Set("WWW-Authenticate", `Basic realm="registry"`)
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	if q.Method == http.MethodHead {
		w.Header().Set("Content-Type", r.manifest.MediaType)
		w.Header().Set("Content-Length", strconv.FormatInt(r.manifest.Size, 10))
		w.Header().Set("Docker-Content-Digest", r.manifest.Digest.String())
		return
	}
	d := digest.Digest(path.Base(q.URL.Path))
	blob, ok := r.blobs[d]
	if !ok {
		http.NotFound(w, q)
		return
	}
	r.served.Store(d, true)
	_, _ = w.Write(blob)
}

func marshal(t *testing.T, v any) []byte {
	raw, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

// configOf returns a configuration whose digest is specific to the test.
func configOf(t *testing.T, diffIDs ...digest.Digest) []byte {
	return marshal(t, ocispec.Image{
		Author: t.Name(), Platform: ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH}, RootFS: ocispec.RootFS{Type: "layers", DiffIDs: diffIDs},
	})
}

func tarOf(t *testing.T, file string) []byte {
	var plain bytes.Buffer
	w := tar.NewWriter(&plain)
	if err := errors.Join(w.WriteHeader(&tar.Header{Name: file, Mode: 0o644}), w.Close()); err != nil {
		t.Fatal(err)
	}
	return plain.Bytes()
}

// privateImage is an image with two layers that a node has pulled with credentials.
type privateImage struct {
	*rawRegistry
	name    string
	plain   [][]byte
	diffIDs []digest.Digest
	config  ocispec.Descriptor
	layers  []ocispec.Descriptor
}

func pullPrivateImage(t *testing.T, m *testNode) privateImage {
	p := privateImage{rawRegistry: newRawRegistry(t), plain: [][]byte{tarOf(t, t.Name()+"-1"), tarOf(t, t.Name()+"-2")}}
	p.auth = container.Auth{Username: "owner", Password: "secret"}
	for _, plain := range p.plain {
		p.diffIDs, p.layers = append(p.diffIDs, digest.FromBytes(plain)), append(p.layers, p.addLayer(plain))
	}
	p.config = p.addConfig(p.diffIDs...)
	p.setManifest(p.config, p.layers...)
	p.name = p.start()
	if _, err := m.Pull(t.Context(), p.name, p.auth, nil); err != nil {
		t.Fatal(err)
	}
	return p
}

// chainText is the text whose digest names the snapshot of both layers.
func (p privateImage) chainText() []byte { return []byte(p.diffIDs[0] + " " + p.diffIDs[1]) }

// In each case, another registry refers to a part of the private image by digest, without having its content.
func TestARegistryCannotClaimAPrivateImage(t *testing.T) {
	m := newTestNode(t)
	p := pullPrivateImage(t, m)
	for what, claim := range map[string]func(*rawRegistry){
		"its manifest digest": func(r *rawRegistry) { r.manifest = p.manifest },
		"its configuration": func(r *rawRegistry) {
			r.setManifest(p.config, r.addLayer(p.plain[0]), r.addLayer(p.plain[1]))
		},
		"its blobs": func(r *rawRegistry) { r.setManifest(r.addConfig(p.diffIDs...), p.layers...) },
		"a blob on top of another layer": func(r *rawRegistry) {
			own := tarOf(r.t, "own")
			r.setManifest(r.addConfig(digest.FromBytes(own), p.diffIDs[1]), r.addLayer(own), p.layers[1])
		},
		"its diff IDs with other blobs": func(r *rawRegistry) {
			r.setManifest(r.addConfig(p.diffIDs...), r.addLayer(tarOf(r.t, "a")), r.addLayer(tarOf(r.t, "b")))
		},
		"its diff IDs without blobs": func(r *rawRegistry) { r.setManifest(r.addConfig(p.diffIDs...)) },
		"the name of its snapshot": func(r *rawRegistry) {
			r.setManifest(r.addConfig(identity.ChainID(p.diffIDs)), r.addLayer(p.chainText()))
		},
	} {
		t.Run(what, func(t *testing.T) {
			r := newRawRegistry(t)
			claim(r)
			name := r.start()
			if _, err := m.Pull(t.Context(), name, container.Auth{}, nil); err == nil {
				t.Error("the pull succeeded")
			} else {
				t.Log(err)
			}
			if _, err := m.Image(t.Context(), name); !errors.Is(err, container.ErrNotFound) {
				t.Errorf("the node has an image under the registry's name: %v", err)
			}
		})
	}
}

// Each step pulls an image with the private image's first layer from a new registry. The anonymous download in the
// second step proves that the layer is public.
func TestSharedLayersAreDownloadedOnlyAsProof(t *testing.T) {
	m := newTestNode(t)
	p := pullPrivateImage(t, m)
	for _, step := range []struct {
		what       string
		auth       container.Auth
		downloaded bool
	}{
		{"with the same credentials", p.auth, false},
		{"without credentials", container.Auth{}, true},
		{"once the layer is public", container.Auth{}, false},
	} {
		t.Run(step.what, func(t *testing.T) {
			r := newRawRegistry(t)
			base := r.addLayer(p.plain[0])
			r.auth = step.auth
			r.setManifest(r.addConfig(p.diffIDs[0]), base)
			if _, err := m.Pull(t.Context(), r.start(), step.auth, nil); err != nil {
				t.Fatal(err)
			}
			if _, downloaded := r.served.Load(base.Digest); downloaded != step.downloaded {
				t.Errorf("the layer was downloaded: %t, want %t", downloaded, step.downloaded)
			}
		})
	}
	// The pull succeeds without that blob, because the node already has the public layer with that diff ID. Layer,
	// which serves other nodes, must still withhold the blob.
	t.Run("a private blob in place of the public layer", func(t *testing.T) {
		r := newRawRegistry(t)
		r.setManifest(r.addConfig(p.diffIDs[0]), p.layers[1])
		name := r.start()
		if _, err := m.Pull(t.Context(), name, container.Auth{}, nil); err != nil {
			t.Fatal(err)
		}
		_, err := m.Layer(t.Context(), strings.TrimSuffix(name, ":1"), func(d digest.Digest) bool { return d == p.layers[1].Digest })
		if !errors.Is(err, container.ErrNotFound) {
			t.Errorf("other nodes get the private layer: %v", err)
		}
	})
}

// A restricted push is a tenant's. missing lists the layers that the node must request, although it has them.
func TestARestrictedPushMustSendForeignLayers(t *testing.T) {
	m := newTestNode(t)
	p := pullPrivateImage(t, m)
	for what, c := range map[string]struct {
		upload  layers.Upload
		sent    [][]byte
		missing []int
		want    error
	}{
		"an administrator": {layers.Upload{DiffIDs: p.diffIDs}, nil, nil, nil},
		"its own image":    {layers.Upload{DiffIDs: p.diffIDs, Restricted: true, Own: []digest.Digest{p.config.Digest}}, nil, nil, nil},
		"the real content": {layers.Upload{DiffIDs: p.diffIDs, Restricted: true}, p.plain, []int{0, 1}, nil},
		"other content":    {layers.Upload{DiffIDs: p.diffIDs, Restricted: true}, [][]byte{p.plain[0], tarOf(t, "other")}, []int{0, 1}, container.ErrInvalid},
		"the name of a snapshot": {
			layers.Upload{DiffIDs: []digest.Digest{identity.ChainID(p.diffIDs)}, Restricted: true}, [][]byte{p.chainText()}, []int{0}, container.ErrInvalid,
		},
	} {
		t.Run(what, func(t *testing.T) {
			var missing []int
			u, named := c.upload, false
			u.Config = configOf(t, u.DiffIDs...)
			u.Request = func(indexes []int) error { missing = indexes; return nil }
			u.Next = func() io.Reader {
				next := c.sent[0]
				c.sent = c.sent[1:]
				return bytes.NewReader(next)
			}
			err := m.Receive(t.Context(), u, func(imagecatalog.Entry) error { named = true; return nil })
			if !errors.Is(err, c.want) || named != (c.want == nil) || !slices.Equal(missing, c.missing) {
				t.Errorf("requested the layers %v, named the image: %t, error: %v; want %v and %v", missing, named, err, c.missing, c.want)
			}
		})
	}
}
