package fake

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/troupe-sh/troupe/runtime/container"
)

// record is a name, or name@digest, of an image.
type record struct {
	id     string
	pulled []string // fingerprints of the credentials that pulled it; nil if it was imported
	at     time.Time
}

// content is an image without its names.
type content struct{ size int64 }

// Image implements [container.Runtime].
func (r *Runtime) Image(_ context.Context, name string) (container.Image, error) {
	// beginCall locks r and returns any fault that a test has injected. A method returns err instead of doing its
	// work, and errAfterEffect after doing it. For a read, the two are the same.
	errAfterEffect, err := r.beginCall("Image")
	defer r.unlockAndDeliver()
	if err := cmp.Or(err, errAfterEffect); err != nil {
		return container.Image{}, err
	}
	i, ok := r.findImage(name)
	if !ok {
		return container.Image{}, fmt.Errorf("image %q: %w", name, container.ErrNotFound)
	}
	return i, nil
}

// findImage looks up an image by ID, name or digest.
func (r *Runtime) findImage(name string) (container.Image, bool) {
	fullName, _ := container.ImageName(name)
	for _, i := range r.storedImages() {
		if i.ID == name || slices.Contains(i.Names, fullName) || slices.Contains(i.Digests, fullName) {
			return i, true
		}
	}
	return container.Image{}, false
}

// storedImages returns the stored images, sorted by ID.
func (r *Runtime) storedImages() []container.Image {
	byID := map[string]*container.Image{}
	for _, fullName := range slices.Sorted(maps.Keys(r.records)) {
		rec := r.records[fullName]
		img := byID[rec.id]
		if img == nil {
			img = &container.Image{ID: rec.id, Size: r.contents[rec.id].size, Pulled: map[string][]string{}}
			byID[rec.id] = img
		}
		if rec.at.After(img.At) {
			img.At = rec.at
		}
		if !strings.Contains(fullName, "@") {
			img.Names = append(img.Names, fullName)
		}
		img.Digests = append(img.Digests, digestReference(fullName, rec.id))
	}
	// Fill in Pulled. Names and digests that were imported are left out, because any pod may use them.
	for _, img := range byID {
		img.Digests = slices.Compact(slices.Sorted(slices.Values(img.Digests)))
		imported := map[string]bool{}
		for fullName, rec := range r.records {
			if rec.id == img.ID && rec.pulled == nil {
				imported[fullName] = true
				imported[digestReference(fullName, img.ID)] = true
			}
		}
		for fullName, rec := range r.records {
			for _, n := range []string{fullName, digestReference(fullName, img.ID)} {
				if rec.id == img.ID && !imported[n] {
					all := append(slices.Clone(img.Pulled[n]), rec.pulled...)
					slices.Sort(all)
					img.Pulled[n] = slices.Compact(all)
				}
			}
		}
	}
	var all []container.Image
	for _, id := range slices.Sorted(maps.Keys(byID)) {
		all = append(all, *byID[id])
	}
	return all
}

// digestReference returns a name with the image's digest in place of its tag.
func digestReference(fullName, id string) string {
	repo, _, _ := strings.Cut(fullName, "@")
	if at := strings.LastIndex(repo, ":"); at > strings.LastIndex(repo, "/") { // an earlier colon belongs to the registry's port
		repo = repo[:at]
	}
	return repo + "@" + id
}

// Images implements [container.Runtime].
func (r *Runtime) Images(context.Context) ([]container.Image, error) {
	errAfterEffect, err := r.beginCall("Images")
	defer r.unlockAndDeliver()
	if err := cmp.Or(err, errAfterEffect); err != nil {
		return nil, err
	}
	return r.storedImages(), nil
}

// Import implements [container.Runtime]. It reads the format of "docker save".
func (r *Runtime) Import(_ context.Context, archive io.Reader) ([]container.Image, error) {
	errAfterEffect, err := r.beginCall("Import")
	defer r.unlockAndDeliver()
	if err != nil {
		return nil, err
	}
	raw, err := io.ReadAll(archive)
	if err != nil {
		return nil, fmt.Errorf("import images: %w", err)
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(raw)), nil }
	manifest, err := tarball.LoadManifest(open)
	if err != nil {
		return nil, fmt.Errorf("import images: %w: %w", err, container.ErrInvalid)
	}
	var imported []container.Image
	for _, d := range manifest {
		id := "sha256:" + strings.TrimPrefix(strings.TrimSuffix(d.Config, ".json"), "sha256:")
		for _, tag := range d.RepoTags {
			name, err := container.ImageName(tag)
			if err != nil {
				return nil, fmt.Errorf("import images: %w", err)
			}
			r.nameImage(name, id, int64(len(raw)), nil)
		}
		if i, ok := r.findImage(id); ok {
			imported = append(imported, i)
		}
	}
	return imported, errAfterEffect
}

// nameImage points a name to an image.
func (r *Runtime) nameImage(fullName, id string, size int64, pulled []string) {
	if old := r.records[fullName]; old.id == id && old.pulled != nil && pulled != nil {
		pulled = append(slices.Clone(old.pulled), pulled...)
	}
	r.records[fullName] = record{id: id, pulled: pulled, at: r.clock.Now()}
	r.contents[id] = content{size: size}
}

// RemoveImage implements [container.Runtime].
func (r *Runtime) RemoveImage(_ context.Context, name string) error {
	errAfterEffect, err := r.beginCall("RemoveImage")
	defer r.unlockAndDeliver()
	if err != nil {
		return err
	}
	i, ok := r.findImage(name)
	if !ok {
		return fmt.Errorf("remove image %q: %w", name, container.ErrNotFound)
	}
	fullName, _ := container.ImageName(name)
	onlyThisName := slices.Contains(i.Names, fullName) // an ID or a digest removes all names
	maps.DeleteFunc(r.records, func(n string, rec record) bool { return rec.id == i.ID && (!onlyThisName || n == fullName) })
	return errAfterEffect
}
