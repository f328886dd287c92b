package imagearchive

import (
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// Image is an image for one platform.
type Image struct {
	Names    []string // none if it was saved by ID
	OS, Arch string
	Config   []byte
	Layers   []Layer
}

// Layer is a layer as the archive stores it.
type Layer struct{ content *io.SectionReader }

// Size is the number of bytes that the layer has in the archive.
func (l Layer) Size() int64 { return l.content.Size() }

// Send writes the layer to w, and compresses it with gzip unless it is compressed already. Every
// byte that is read from the archive is also written to progress.
func (l Layer) Send(w, progress io.Writer) error {
	r := io.TeeReader(io.NewSectionReader(l.content, 0, l.Size()), progress)
	start := make([]byte, magicSize)
	if n, _ := l.content.ReadAt(start, 0); decompressorFor(start[:n]) != nil {
		_, err := io.Copy(w, r)
		return err
	}
	z, err := gzip.NewWriterLevel(w, gzip.BestSpeed)
	if err == nil {
		_, err = io.Copy(z, r)
	}
	if err != nil {
		return err
	}
	return z.Close()
}

// readImages prefers the OCI index. Docker writes both formats, and only the index lists all
// platforms of an image.
func (a *Archive) readImages() (images []Image, err error) {
	isOCI := a.find(ocispec.ImageIndexFile) != nil
	isDocker := a.find("manifest.json") != nil
	if isOCI {
		images, err = a.readOCI(ocispec.ImageIndexFile, nil, map[digest.Digest][]Image{})
	}
	foundNamed := err == nil && len(images) > 0 && len(images[0].Names) > 0
	if isDocker && !foundNamed {
		images, err = a.readDocker()
	}
	switch {
	case err != nil:
		return nil, err
	case !isOCI && !isDocker:
		return nil, fmt.Errorf("it has neither manifest.json nor index.json, so it is truncated or %w", errFormat)
	case len(images) == 0:
		return nil, errors.New("the archive contains no complete image; save the image again")
	}
	return merge(images), nil
}

// merge joins the names of images that have the same configuration.
func merge(images []Image) (merged []Image) {
	indexByID := map[digest.Digest]int{}
	for _, image := range images {
		id := digest.FromBytes(image.Config)
		if i, ok := indexByID[id]; ok {
			names := slices.Concat(merged[i].Names, image.Names)
			slices.Sort(names)
			merged[i].Names = slices.Compact(names)
			continue
		}
		indexByID[id] = len(merged)
		merged = append(merged, image)
	}
	return merged
}

func (a *Archive) readJSON(name string, v any) error {
	raw, err := a.readMetadata(name)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(raw, v); err != nil {
		return damaged(fmt.Errorf("%.100q: %w", name, err))
	}
	return nil
}

func (a *Archive) readDocker() (images []Image, err error) {
	var manifests []struct {
		Config           string
		RepoTags, Layers []string
	}
	if err := a.readJSON("manifest.json", &manifests); err != nil {
		return nil, err
	}
	for _, m := range manifests {
		image, err := a.readImage(m.Config, m.Layers)
		if err != nil {
			return nil, err
		}
		image.Names = m.RepoTags
		images = append(images, image)
	}
	return images, nil
}

func blobPath(d digest.Digest) string {
	return path.Join(ocispec.ImageBlobsDir, strings.Replace(string(d), ":", "/", 1))
}

// readOCI returns the images below an index or a manifest, with those names. It skips
// attestations, and the platforms that an index lists but the archive does not contain. read
// holds the result for each blob, which also ends cycles.
func (a *Archive) readOCI(file string, names []string, read map[digest.Digest][]Image) (images []Image, err error) {
	var m struct {
		Manifests, Layers []ocispec.Descriptor
		Config            ocispec.Descriptor
	}
	if err := a.readJSON(file, &m); err != nil {
		return nil, err
	}
	if m.Config.Digest != "" { // a manifest, not an index
		var layers []string
		for _, layer := range m.Layers {
			layers = append(layers, blobPath(layer.Digest))
		}
		image, err := a.readImage(blobPath(m.Config.Digest), layers)
		return []Image{image}, err
	}
	var incomplete error
	for _, d := range m.Manifests {
		isAttestation := d.Platform != nil && d.Platform.OS == "unknown" || d.Annotations["io.containerd.manifest.subject"] != ""
		if isAttestation {
			continue
		}
		children, ok := read[d.Digest]
		if !ok {
			read[d.Digest] = nil
			if children, err = a.readOCI(blobPath(d.Digest), nil, read); err != nil {
				if file == ocispec.ImageIndexFile && d.Platform == nil { // a whole image is unreadable, not just one platform
					return nil, err
				}
				incomplete = err
				continue
			}
			children = merge(children)
			read[d.Digest] = children
		}
		for _, image := range children {
			image.Names = names
			// A reference name may be a bare tag, which names no repository.
			if name := cmp.Or(d.Annotations["io.containerd.image.name"], d.Annotations[ocispec.AnnotationRefName]); strings.ContainsAny(name, "/:") {
				image.Names = []string{name}
			}
			images = append(images, image)
		}
	}
	if len(images) == 0 {
		return nil, incomplete
	}
	return images, nil
}

func (a *Archive) readImage(configFile string, layerFiles []string) (image Image, err error) {
	if image.Config, err = a.readMetadata(configFile); err != nil {
		return image, err
	}
	// Every format names the file after the digest of its content.
	named := digest.NewDigestFromEncoded(digest.SHA256, strings.TrimPrefix(strings.TrimSuffix(path.Base(configFile), ".json"), "sha256:"))
	if named.Validate() == nil && named != digest.FromBytes(image.Config) {
		return image, damaged(fmt.Errorf("%.100q does not match its digest", configFile))
	}
	var config ocispec.Image
	if err := json.Unmarshal(image.Config, &config); err != nil {
		return image, damaged(fmt.Errorf("%.100q: %w", configFile, err))
	}
	if len(config.RootFS.DiffIDs) != len(layerFiles) {
		return image, damaged(fmt.Errorf("the manifest has %d layers and the configuration %d", len(layerFiles), len(config.RootFS.DiffIDs)))
	}
	image.OS, image.Arch = config.OS, config.Architecture
	for _, name := range layerFiles {
		content, err := a.require(name)
		if err != nil {
			return image, err
		}
		image.Layers = append(image.Layers, Layer{content})
	}
	return image, nil
}
