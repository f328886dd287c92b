// Command images builds the images that tests, examples and manifests use, as
// archives in the format of docker save: real ones from Debian's packages, the
// others from a small program of our own. No registry is needed. Archives are
// kept in a cache that checkouts share, and linked into the output directory.
// Arguments select images by name; without any, all are built.
package main

import (
	"archive/tar"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// arch is the images' architecture.
var arch = runtime.GOARCH

func main() {
	flag.StringVar(&arch, "arch", arch, "architecture of the images; another than the host's needs busybox, and an APT_CONFIG that selects its packages")
	out := flag.String("out", "bin/images", "where the archives go")
	cache := flag.String("cache", cmp.Or(os.Getenv("TROUPE_TEST_CACHE"), ".cache"), "directory that keeps Debian packages and built archives")
	theirs := flag.String("conformance", "", "build the images of Kubernetes' own tests too, with the programs in that folder")
	known := flag.String("programs", "", "build the images of test/long/programs instead, with the programs in that folder")
	csi := flag.String("csi", "", "build the images of the CSI hostpath driver instead, with the programs in that folder")
	gateway := flag.String("gateway-api", "", "build the images of the Gateway API conformance suite instead, with the programs in that directory")
	flanneld := flag.String("flannel", "", "build the images of Flannel instead, with the flanneld in that directory")
	ciliumDir := flag.String("cilium", "", "build the images of Cilium too, with the files in that directory")
	installed := flag.String("clients", "", "build the images of test/long/clients too, with the installations in that directory")
	dra := flag.Bool("dra", false, "build the image of Kubernetes' DRA test driver too, which is slow to link")
	flag.Parse()
	if *dra {
		images = append(images, draTestDriver)
	}
	if *installed != "" {
		images = append(images, clients(*installed)...)
	}
	if *ciliumDir != "" {
		images = append(images, cilium(*ciliumDir)...)
	}
	if *flanneld != "" {
		images = flannel(*flanneld)
	}
	if *gateway != "" {
		images = gatewayAPI(*gateway)
	}
	if *csi != "" {
		images = hostpathDriver(*csi)
	}
	if *theirs != "" {
		images = append(images, conformance(*theirs)...)
	}
	if *known != "" {
		images = slices.Concat(wellKnown(*known), packagedAddOns(*known), cloudNativePG(*known))
	}
	if err := run(*out, *cache, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "images:", err)
		os.Exit(1)
	}
}

// builder builds the images in their order.
type builder struct {
	out, cache string
	recipe     [sha256.Size]byte              // hash of this program, which holds the table of images
	programs   map[string][]byte              // Go package → the program
	keys       map[string]string              // image → its cache key
	layers     map[string][]tree              // image → its layers, computed on first use
	compressed map[[sha256.Size]byte]v1.Layer // by the hash of the uncompressed layer
}

// withBases returns the named images and their bases, in the order of all. No names select all.
func withBases(all []image, names []string) ([]image, error) {
	if len(names) == 0 {
		return all, nil
	}
	needed := map[string]bool{}
	for _, name := range names {
		for name != "" {
			at := slices.IndexFunc(all, func(i image) bool { return i.name == name })
			if at < 0 {
				return nil, fmt.Errorf("unknown image %q: test/lab/images/images.go lists the names", name)
			}
			needed[name] = true
			name = all[at].base
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(i image) bool { return !needed[i.name] }), nil
}

func run(out, cache string, names []string) error {
	images, err := withBases(images, names)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(out, 0o755); err != nil {
		return err
	}
	cache, err = filepath.Abs(cache) // links point there
	if err != nil {
		return err
	}
	programs := map[string][]byte{}
	for _, source := range sources(images) {
		if programs[source], err = compile(source); err != nil {
			return err
		}
	}
	for _, i := range images {
		for _, file := range i.built {
			if programs[file], err = os.ReadFile(file); err != nil {
				return fmt.Errorf("%s: %w", i.name, err)
			}
		}
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	recipe, err := os.ReadFile(self)
	if err != nil {
		return err
	}
	b := builder{out: out, cache: cache, recipe: sha256.Sum256(recipe), programs: programs, keys: map[string]string{}, layers: map[string][]tree{}, compressed: map[[sha256.Size]byte]v1.Layer{}}
	for _, i := range images {
		b.keys[i.name] = b.key(i)
		if len(names) > 0 && !slices.Contains(names, i.name) {
			continue
		}
		if err := b.provide(i); err != nil {
			return fmt.Errorf("%s: %w", i.name, err)
		}
	}
	return nil
}

// sources are the Go packages of all programs in images.
func sources(images []image) []string {
	var all []string
	for _, i := range images {
		all = append(all, slices.Collect(maps.Values(i.programs))...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// key hashes an image's inputs: the recipe, the architecture, the distribution, its base image, its programs and its copied directories.
func (b *builder) key(i image) string {
	h := sha256.New()
	fmt.Fprintf(h, "%x %s %q %s", b.recipe, arch, distribution(), b.keys[i.base])
	for _, files := range []map[string]string{i.programs, i.built} {
		for _, p := range slices.Sorted(maps.Keys(files)) {
			fmt.Fprintf(h, " %x", sha256.Sum256(b.programs[files[p]]))
		}
	}
	for _, p := range slices.Sorted(maps.Keys(i.copied)) {
		target, _ := os.Readlink(i.copied[p]) // its name has test/cached's key; the build reports a missing directory
		fmt.Fprintf(h, " %s", target)
	}
	return fmt.Sprintf("%.8x", h.Sum(nil))
}

// compile builds the program of a package of this module.
func compile(source string) ([]byte, error) {
	dir, err := os.MkdirTemp("", "troupe-images")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	bin := filepath.Join(dir, "program")
	if host, _, _ := strings.Cut(source, "/"); !strings.Contains(host, ".") { // a directory of this module
		source = "github.com/troupe-sh/troupe/" + source
	}
	c := exec.Command("go", "build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w -buildid=", "-o", bin, source)
	c.Env = append(os.Environ(), "CGO_ENABLED=0", "GOARCH="+arch)
	c.Stderr = os.Stderr
	if err := c.Run(); err != nil {
		return nil, fmt.Errorf("build %s: %w", source, err)
	}
	return os.ReadFile(bin)
}

// provide links the image's archive into the output directory. It builds the archive
// unless the cache has it.
func (b *builder) provide(i image) error {
	cached := filepath.Join(b.cache, "images", i.name+"-"+b.keys[i.name]+".tar")
	link := filepath.Join(b.out, i.name+".tar")
	if _, err := os.Stat(cached); err != nil {
		if err := b.build(i, cached); err != nil {
			return err
		}
		fmt.Println(link)
	}
	if target, err := os.Readlink(link); err == nil && target == cached {
		return nil
	}
	if err := os.Remove(link); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return os.Symlink(cached, link)
}

// compress returns t as a layer. A layer that images share is compressed once.
func (b *builder) compress(t tree) (v1.Layer, error) {
	raw, err := t.tar()
	if err != nil {
		return nil, err
	}
	key := sha256.Sum256(raw)
	if b.compressed[key] == nil {
		open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(raw)), nil }
		b.compressed[key], err = tarball.LayerFromOpener(open, tarball.WithCompressedCaching)
	}
	return b.compressed[key], err
}

// build writes the image's archive to file.
func (b *builder) build(i image, file string) error {
	trees, err := b.trees(i.name)
	if err != nil {
		return err
	}
	img := empty.Image
	for _, t := range trees {
		l, err := b.compress(t)
		if err != nil {
			return err
		}
		if img, err = mutate.AppendLayers(img, l); err != nil {
			return err
		}
	}
	cf, err := img.ConfigFile()
	if err != nil {
		return err
	}
	cf = cf.DeepCopy()
	cf.Architecture, cf.OS, cf.Config, cf.Created = arch, "linux", i.config, v1.Time{}
	if img, err = mutate.ConfigFile(img, cf); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	partial := fmt.Sprintf("%s.%d.partial", file, os.Getpid()) // another checkout may be building it too
	if err := save(partial, img, i.tags); err != nil {
		return err
	}
	return os.Rename(partial, file)
}

// save writes img in the format of "docker save". The library's writer is not reproducible, because it orders the
// tags randomly.
func save(file string, img v1.Image, tags []string) error {
	config, err := img.RawConfigFile()
	if err != nil {
		return err
	}
	id, err := img.ConfigName()
	if err != nil {
		return err
	}
	layers, err := img.Layers()
	if err != nil {
		return err
	}
	manifest := tarball.Descriptor{Config: id.String(), RepoTags: slices.Sorted(slices.Values(tags))}
	type part struct {
		name string
		body []byte
	}
	parts := []part{{id.String(), config}}
	for _, l := range layers {
		d, err := l.Digest()
		if err != nil {
			return err
		}
		r, err := l.Compressed()
		if err != nil {
			return err
		}
		b, err := io.ReadAll(r)
		if err := errors.Join(err, r.Close()); err != nil {
			return err
		}
		manifest.Layers = append(manifest.Layers, d.Hex+".tar.gz")
		parts = append(parts, part{d.Hex + ".tar.gz", b})
	}
	m, err := json.Marshal(tarball.Manifest{manifest})
	if err != nil {
		return err
	}
	parts = append(parts, part{"manifest.json", m})
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, p := range parts {
		if err := w.WriteHeader(&tar.Header{Name: p.name, Mode: 0o644, Size: int64(len(p.body))}); err != nil {
			return err
		}
		if _, err := w.Write(p.body); err != nil {
			return err
		}
	}
	if err := w.Close(); err != nil {
		return err
	}
	return os.WriteFile(file, out.Bytes(), 0o644)
}

// trees are the layers of an image, the lowest first.
func (b *builder) trees(name string) ([]tree, error) {
	if t, ok := b.layers[name]; ok {
		return t, nil
	}
	i := images[slices.IndexFunc(images, func(i image) bool { return i.name == name })]
	var trees []tree
	below := tree{}
	if i.base != "" {
		var err error
		if trees, err = b.trees(i.base); err != nil {
			return nil, err
		}
		for _, t := range trees {
			maps.Copy(below, t)
		}
	}
	own := tree{}
	if len(i.packages) > 0 {
		var err error
		if own, err = debian(filepath.Join(b.cache, "debs"), i.packages, below); err != nil {
			return nil, err
		}
	}
	if i.busybox {
		if err := b.busybox(own); err != nil {
			return nil, err
		}
	}
	for p, source := range i.programs {
		own[p] = entry{mode: 0o755, body: b.programs[source]}
	}
	for p, file := range i.built {
		own[p] = entry{mode: 0o755, body: b.programs[file]}
		if i.setuid {
			own[p] = entry{mode: 0o4755, body: b.programs[file]}
		}
	}
	for p, dir := range i.copied {
		if err := own.copyFrom(os.DirFS(dir), p); err != nil {
			return nil, fmt.Errorf("copy %s: %w", dir, err)
		}
	}
	for _, d := range i.dirs {
		mode := int64(0o755)
		if path.Base(d) == "tmp" {
			mode = 0o1777
		}
		own[d] = entry{mode: mode, dir: true}
	}
	for p, text := range i.files {
		mode := int64(0o644)
		if strings.HasPrefix(text, "#!") {
			mode = 0o755
		}
		own[p] = entry{mode: mode, body: []byte(text)}
	}
	for p, target := range i.links {
		target, err := own.resolve(target)
		if err != nil {
			return nil, fmt.Errorf("link %s: %w", p, err)
		}
		own[p] = entry{mode: 0o777, link: target}
	}
	if len(own) > 0 {
		trees = append(slices.Clip(trees), own)
	}
	b.layers[name] = trees
	return trees, nil
}

// busybox adds Debian's static busybox with a link for each applet.
func (b *builder) busybox(t tree) error {
	all, err := debian(filepath.Join(b.cache, "debs"), []string{"busybox-static"}, nil)
	if err != nil {
		return err
	}
	program := all["usr/bin/busybox"].body
	if program == nil {
		return errors.New("the package busybox-static has no /bin/busybox")
	}
	t["bin/busybox"] = entry{mode: 0o755, body: program}
	dir, err := os.MkdirTemp("", "busybox")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	bin := filepath.Join(dir, "busybox")
	if err := os.WriteFile(bin, program, 0o755); err != nil {
		return err
	}
	if arch != runtime.GOARCH {
		bin = "busybox" // the image's program cannot run here, so the host's names the applets
	}
	applets, err := exec.Command(bin, "--list").Output()
	if err != nil {
		return commandError(err, bin, []string{"--list"})
	}
	for _, a := range strings.Fields(string(applets)) {
		if a != "busybox" {
			t["bin/"+a] = entry{mode: 0o777, link: "busybox"}
		}
	}
	return nil
}

// tree is the content of a layer, by path without the leading slash.
type tree map[string]entry

// entry is a directory, a link or a file.
type entry struct {
	mode int64
	dir  bool
	link string
	body []byte
}

// copyFrom adds the files and links of source below the path top.
func (t tree) copyFrom(source fs.FS, top string) error {
	return fs.WalkDir(source, ".", func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		e := entry{mode: int64(info.Mode().Perm())}
		if d.Type() == fs.ModeSymlink {
			e.link, err = fs.ReadLink(source, p)
		} else {
			e.body, err = fs.ReadFile(source, p)
		}
		t[path.Join(top, p)] = e
		return err
	})
}

// resolve returns target, or the only path in t that it matches if it is a pattern.
func (t tree) resolve(target string) (string, error) {
	if !isPattern(target) {
		return target, nil
	}
	var matches []string
	for p := range t {
		if ok, _ := path.Match(target, "/"+p); ok {
			matches = append(matches, "/"+p)
		}
	}
	if len(matches) != 1 {
		return "", fmt.Errorf("%s matches %q, expected exactly one path", target, matches)
	}
	return matches[0], nil
}

// tar returns the layer as a reproducible archive.
func (t tree) tar() ([]byte, error) {
	full := tree{}
	for p, e := range t {
		full[p] = e
		for d := path.Dir(p); d != "."; d = path.Dir(d) {
			if _, ok := full[d]; !ok {
				full[d] = entry{mode: 0o755, dir: true}
			}
			if e, ok := t[d]; ok {
				full[d] = e
			}
		}
	}
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, p := range slices.Sorted(maps.Keys(full)) {
		e := full[p]
		h := &tar.Header{Name: p, Mode: e.mode, Format: tar.FormatPAX}
		switch {
		case e.dir:
			h.Typeflag, h.Name = tar.TypeDir, p+"/"
		case e.link != "":
			h.Typeflag, h.Linkname = tar.TypeSymlink, e.link
		default:
			h.Typeflag, h.Size = tar.TypeReg, int64(len(e.body))
		}
		if err := w.WriteHeader(h); err != nil {
			return nil, err
		}
		if _, err := w.Write(e.body); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

func decimal(n int) string { return strconv.Itoa(n) }
