package ctrd

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	goruntime "runtime"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/content"
	coreimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/containerd/v2/plugins/content/local"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

// file is an archive entry. Without text, it contains header.Size zeros.
type file struct {
	header tar.Header
	text   string
}

func tarOf(t testing.TB, files ...file) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, f := range files {
		if f.text != "" {
			f.header.Size = int64(len(f.text))
		}
		if err := w.WriteHeader(&f.header); err != nil {
			t.Fatal(err)
		}
		if _, err := io.CopyN(w, io.MultiReader(strings.NewReader(f.text), zeros{}), f.header.Size); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}

func unlimitedSpace() (int64, error) { return math.MaxInt64, nil }

// dockerArchive is an archive as docker save writes it.
func dockerArchive(t testing.TB) []byte {
	layer := string(tarOf(t, file{header: tar.Header{Name: "etc/passwd"}, text: "root:x:0:0::/:/bin/sh\n"}))
	return tarOf(t,
		file{header: tar.Header{Name: "l/layer.tar"}, text: layer},
		file{header: tar.Header{Name: "m/", Typeflag: tar.TypeDir}},
		file{header: tar.Header{Name: "m/layer.tar", Typeflag: tar.TypeSymlink, Linkname: "../l/layer.tar"}},
		file{header: tar.Header{Name: "config.json"}, text: `{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":["` + digest.FromString(layer).String() + `"]}}`},
		file{header: tar.Header{Name: "manifest.json"}, text: `[{"Config":"config.json","RepoTags":["a:1"],"Layers":["l/layer.tar","m/layer.tar"]}]`})
}

// ociArchive is an archive of an OCI layout.
func ociArchive(t testing.TB) []byte {
	blob := func(text string) (file, string) {
		d := digest.FromString(text)
		return file{header: tar.Header{Name: "blobs/sha256/" + d.Encoded()}, text: text}, fmt.Sprintf(`"digest":%q,"size":%d`, d, len(text))
	}
	config, configAt := blob(`{"architecture":"amd64","os":"linux","rootfs":{"type":"layers"}}`)
	manifest, manifestAt := blob(`{"schemaVersion":2,"config":{"mediaType":"application/vnd.oci.image.config.v1+json",` + configAt + `},"layers":[]}`)
	return tarOf(t,
		file{header: tar.Header{Name: "oci-layout"}, text: `{"imageLayoutVersion":"1.0.0"}`},
		file{header: tar.Header{Name: "index.json"}, text: `{"schemaVersion":2,"manifests":[{"mediaType":"application/vnd.oci.image.manifest.v1+json",` + manifestAt + `,"annotations":{"org.opencontainers.image.ref.name":"a:1"}}]}`},
		config, manifest)
}

// importArchive does the client side of an import: it reads the archive into store and walks its manifests.
func importArchive(t testing.TB, store content.Store, data []byte) error {
	t.Helper()
	ctx := quiet(t.Context())
	plain, err := decompress(bytes.NewReader(data))
	if err != nil {
		return err
	}
	limited := limitArchive(plain, unlimitedSpace)
	defer limited.Close()
	index, err := archive.ImportIndex(ctx, store, limited)
	if err != nil {
		return err
	}
	return coreimages.Walk(ctx, coreimages.ChildrenHandler(store), index)
}

// localStore returns an empty content store that limits reads to metadataMax, 4 MiB.
func localStore(t testing.TB) content.Store {
	t.Helper()
	s, err := local.NewStore(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return boundedStore{s}
}

func TestArchivesPassTheCheck(t *testing.T) {
	for name, data := range map[string][]byte{"docker save": dockerArchive(t), "an OCI layout": ociArchive(t)} {
		if err := importArchive(t, localStore(t), data); err != nil {
			t.Errorf("import %s: %v", name, err)
		}
	}
}

// An archive can have entriesMax (20,000) files, 4 MiB of names and link targets, and a manifest or index of
// metadataMax (4 MiB). An import must leave diskReserve bytes free. Five names of almost 1 MiB exceed their limit.
func TestArchivesOverTheLimitsAreRejected(t *testing.T) {
	many := func(n int, f file) (files []file) {
		for range n {
			files = append(files, f)
		}
		return files
	}
	long := strings.Repeat("a", 1<<20-1000)
	for name, c := range map[string]struct {
		files     []file
		freeBytes int64
		want      string
	}{
		"too many files":         {many(entriesMax+1, file{header: tar.Header{Name: "x", Typeflag: tar.TypeSymlink}}), math.MaxInt64, "the limit of 20000 files"},
		"names that fill memory": {many(5, file{header: tar.Header{Name: long, Typeflag: tar.TypeDir}}), math.MaxInt64, "bytes of file names"},
		"links that fill memory": {many(5, file{header: tar.Header{Name: "x", Linkname: long, Typeflag: tar.TypeSymlink}}), math.MaxInt64, "bytes of file names"},
		"a large manifest":       {[]file{{header: tar.Header{Name: "./manifest.json", Size: metadataMax + 1}}}, math.MaxInt64, "manifest.json has 4194305 bytes, which exceeds the limit of 4194304"},
		"a large index":          {[]file{{header: tar.Header{Name: "index.json", Size: metadataMax + 1}}}, math.MaxInt64, "index.json has"},
		"more than the free space": {
			[]file{{header: tar.Header{Name: "l/layer.tar", Size: 1 << 20}}},
			diskReserve + 1000,
			`"l/layer.tar" has 1048576 bytes, but only 1000 are available on the disk: free disk space, for example with "troupe image rm"`,
		},
		"a disk that is full": {[]file{{header: tar.Header{Name: "l", Size: 1}}}, 0, "only 0 are available"},
	} {
		limited := limitArchive(io.NopCloser(bytes.NewReader(tarOf(t, c.files...))), func() (int64, error) { return c.freeBytes, nil })
		_, err := io.Copy(io.Discard, limited)
		if !errors.Is(err, container.ErrInvalid) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want ErrInvalid that names the limit", name, err)
		}
	}
	broken := errors.New("broken")
	limited := limitArchive(io.NopCloser(bytes.NewReader(dockerArchive(t))), func() (int64, error) { return 0, broken })
	if _, err := io.Copy(io.Discard, limited); !errors.Is(err, broken) {
		t.Errorf("got %v, want the error of the free space check", err)
	}
}

func TestClosingALimitedArchiveClosesItsSource(t *testing.T) {
	closed := make(chan struct{})
	limited := limitArchive(closing{io.MultiReader(bytes.NewReader(dockerArchive(t)[:2000]), zeros{}), closed}, unlimitedSpace)
	if _, err := io.ReadFull(limited, make([]byte, 100)); err != nil {
		t.Fatal(err)
	}
	if err := limited.Close(); err != nil {
		t.Fatal(err)
	}
	<-closed
}

type closing struct {
	io.Reader
	closed chan struct{}
}

func (c closing) Close() error {
	close(c.closed)
	return nil
}

// Only a blob without a media type (a docker save layer) may be large, and only its prefix is read.
func TestLargeMetadataBlobsAreRejected(t *testing.T) {
	store := localStore(t)
	large := bytes.Repeat([]byte("x"), metadataMax+1)
	d := ocispec.Descriptor{Digest: digest.FromBytes(large), Size: int64(len(large))}
	if err := content.WriteBlob(t.Context(), store, "large", bytes.NewReader(large), d); err != nil {
		t.Fatal(err)
	}
	if got, err := content.ReadBlob(t.Context(), store, d); err != nil || len(got) != metadataMax {
		t.Errorf("read %d bytes of a layer, %v; want metadataMax", len(got), err)
	}
	for _, kind := range []string{ocispec.MediaTypeImageManifest, ocispec.MediaTypeImageConfig, ocispec.MediaTypeImageLayer} {
		d.MediaType = kind
		_, err := content.ReadBlob(t.Context(), store, d)
		if !errors.Is(err, container.ErrInvalid) || !strings.Contains(err.Error(), "a "+kind+" has 4194305 bytes") {
			t.Errorf("%s: got %v, want ErrInvalid with the size", kind, err)
		}
	}
}

// Any archive must be imported or rejected with bounded memory.
func FuzzArchives(f *testing.F) {
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	if _, err := z.Write(ociArchive(f)); err != nil || z.Close() != nil {
		f.Fatal(err)
	}
	f.Add(dockerArchive(f))
	f.Add(ociArchive(f))
	f.Add(zipped.Bytes())
	f.Add(compress(f, dockerArchive(f), intoXZ))
	f.Add([]byte("\x28\xb5\x2f\xfd\x00\x00\x00"))
	f.Add(tarOf(f, file{header: tar.Header{Name: "manifest.json"}, text: `[{"Config":"../x","Layers":["x","x"],"RepoTags":["A/B","@:"]}, {}]`}, file{header: tar.Header{Name: "x"}, text: `{}`}))
	slog.SetDefault(slog.New(slog.DiscardHandler))
	f.Fuzz(func(t *testing.T, data []byte) {
		var before, after goruntime.MemStats
		goruntime.ReadMemStats(&before)
		_ = importArchive(t, localStore(t), data)
		goruntime.ReadMemStats(&after)
		if spent := after.TotalAlloc - before.TotalAlloc; spent > 512<<20 {
			t.Errorf("an archive of %d bytes took %d MB of memory", len(data), spent>>20)
		}
	})
}
