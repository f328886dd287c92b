package imagearchive

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/ulikunitz/xz"
)

// files is the content of an archive. A value that starts with "->" is a symbolic link.
type files map[string]string

func (f files) tar() []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, name := range slices.Sorted(maps.Keys(f)) {
		if target, ok := strings.CutPrefix(f[name], "->"); ok {
			_ = w.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: target})
			continue
		}
		_ = w.WriteHeader(&tar.Header{Name: name, Size: int64(len(f[name]))})
		_, _ = io.WriteString(w, f[name])
	}
	w.Close()
	return out.Bytes()
}

// blob adds content to an OCI layout, and returns its descriptor.
func (f files) blob(content string) ocispec.Descriptor {
	f[blobPath(digest.FromString(content))] = content
	return ocispec.Descriptor{Digest: digest.FromString(content)}
}

func encode(v any) string {
	text, _ := json.Marshal(v)
	return string(text)
}

var layer = strings.Repeat("layer", 300)

func config(arch string) string {
	return encode(ocispec.Image{Platform: ocispec.Platform{OS: "linux", Architecture: arch}, RootFS: ocispec.RootFS{DiffIDs: []digest.Digest{digest.FromString(layer)}}})
}

func (f files) manifest(arch string) ocispec.Descriptor {
	return f.blob(encode(ocispec.Manifest{Config: f.blob(config(arch)), Layers: []ocispec.Descriptor{f.blob(layer)}}))
}

// index adds an index.json that lists d, with the image's name in the given annotation.
func (f files) index(d ocispec.Descriptor, annotation, name string) files {
	d.Annotations = map[string]string{annotation: name}
	f["index.json"] = encode(ocispec.Index{Manifests: []ocispec.Descriptor{d}})
	return f
}

// dockerSave returns an archive in the format of "docker save": one amd64 image with the names web:1 and web:2.
func dockerSave() files {
	name := digest.FromString(config("amd64")).Encoded() + ".json"
	return files{
		name: config("amd64"), "a.tar": layer, "b/layer.tar": "->../a.tar",
		"manifest.json": `[{"Config": "` + name + `", "RepoTags": ["web:1", "web:2"], "Layers": ["b/layer.tar"]}]`,
	}
}

// summarize opens an archive as a file, and checks the content of its layers. It returns
// "[NAMES]ARCHITECTURE" for each image.
func summarize(t *testing.T, content []byte) (string, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "image")
	if err := os.WriteFile(file, content, 0o644); err != nil {
		t.Fatal(err)
	}
	a, err := Open(file)
	if err != nil {
		return "", err
	}
	defer a.Close()
	var all []string
	for _, image := range a.Images {
		var sent, progress bytes.Buffer
		if err := image.Layers[0].Send(&sent, &progress); err != nil {
			t.Fatal(err)
		}
		r, err := gzip.NewReader(&sent)
		if err != nil {
			t.Fatal(err)
		}
		if plain, err := io.ReadAll(r); err != nil || string(plain) != layer || int64(progress.Len()) != image.Layers[0].Size() {
			t.Errorf("the layer arrived with %d bytes, after %d bytes of progress: %v", len(plain), progress.Len(), err)
		}
		all = append(all, fmt.Sprint(image.Names, image.Arch))
	}
	return strings.Join(all, " "), nil
}

func compress(content []byte, open func(io.Writer) (io.WriteCloser, error)) []byte {
	var out bytes.Buffer
	w, _ := open(&out)
	_, _ = w.Write(content)
	w.Close()
	return out.Bytes()
}

func gzipped(content []byte) []byte {
	return compress(content, func(w io.Writer) (io.WriteCloser, error) { return gzip.NewWriter(w), nil })
}

// A bare tag, such as "latest", is not an image name. In a multi-platform index, attestations and platforms whose
// manifests were not saved are skipped.
func TestFormats(t *testing.T) {
	oci, bare, multi, dotted := files{}, files{}, files{}, files{}
	attestation := multi.blob("{}")
	attestation.Platform = &ocispec.Platform{OS: "unknown"}
	absent := ocispec.Descriptor{Digest: digest.FromString("not saved")}
	platforms := multi.blob(encode(ocispec.Index{Manifests: []ocispec.Descriptor{multi.manifest("amd64"), absent, multi.manifest("arm64"), attestation}}))
	for name, content := range dockerSave() {
		dotted["./"+name] = content
	}
	const both = "[web:1 web:2]amd64"
	for name, c := range map[string]struct {
		content []byte
		want    string
	}{
		"docker save":       {dockerSave().tar(), both},
		"repacked with ./":  {dotted.tar(), both},
		"gzip":              {gzipped(dockerSave().tar()), both},
		"xz":                {compress(dockerSave().tar(), func(w io.Writer) (io.WriteCloser, error) { return xz.NewWriter(w) }), both},
		"zstd":              {compress(dockerSave().tar(), func(w io.Writer) (io.WriteCloser, error) { return zstd.NewWriter(w) }), both},
		"OCI layout":        {oci.index(oci.manifest("amd64"), ocispec.AnnotationRefName, "web:1").tar(), "[web:1]amd64"},
		"only a tag":        {bare.index(bare.manifest("amd64"), ocispec.AnnotationRefName, "latest").tar(), "[]amd64"},
		"several platforms": {multi.index(platforms, "io.containerd.image.name", "web:1").tar(), "[web:1]amd64 [web:1]arm64"},
	} {
		if got, err := summarize(t, c.content); got != c.want {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}

func TestBadArchives(t *testing.T) {
	noLayer, cycle := dockerSave(), files{}
	delete(noLayer, "a.tar")
	self := ocispec.Descriptor{Digest: digest.FromString("self")}
	cycle[blobPath(self.Digest)] = encode(ocispec.Index{Manifests: []ocispec.Descriptor{self}})
	for name, c := range map[string]struct {
		content []byte
		want    string
	}{
		"empty":           {nil, "not an image archive"},
		"text":            {[]byte("FROM scratch\n"), "not an image archive"},
		"docker export":   {files{"bin/sh": "x"}.tar(), "not an image archive"},
		"missing layer":   {noLayer.tar(), `"b/layer.tar" is missing`},
		"changed config":  {bytes.Replace(dockerSave().tar(), []byte("amd64"), []byte("arm64"), 1), "does not match its digest"},
		"cyclic index":    {cycle.index(self, ocispec.AnnotationRefName, "web:1").tar(), "no complete image"},
		"truncated gzip":  {gzipped(dockerSave().tar())[:100], "truncated"},
		"invalid listing": {files{"manifest.json": "{"}.tar(), "damaged"},
	} {
		if _, err := summarize(t, c.content); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
	if _, err := Open(t.TempDir()); err == nil || !strings.Contains(err.Error(), "not an archive") {
		t.Errorf("a directory: %v", err)
	}
	// An archive that is cut off anywhere before its zero padding must be rejected.
	whole := dockerSave().tar()
	for size := 0; size < len(bytes.TrimRight(whole, "\x00")); size += 64 {
		if got, err := summarize(t, whole[:size]); err == nil {
			t.Errorf("the first %d bytes were read as %s", size, got)
		}
	}
}
