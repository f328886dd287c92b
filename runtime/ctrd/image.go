package ctrd

import (
	"archive/tar"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	coreimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	continuity "github.com/containerd/continuity/fs"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/troupe-sh/troupe/runtime/container"
)

// images caches the stored images, so that starting a container need not query them. Image events and
// reconnects invalidate it.
type images struct {
	client      *client.Client
	snapshotter string
	snapshots   snapshots.Snapshotter

	mu    sync.Mutex
	stale bool
	byID  map[string]*image
}

// image is an image configuration with all names that refer to it.
type image struct {
	container.Image
	recordNames []string        // the names of its containerd image records; never empty
	targets     []digest.Digest // the manifests or indexes that those records point to
	imported    map[string]bool // names and digests that were not pulled
	config      ocispec.ImageConfig
	chainID     string // chain ID of the layers: the parent snapshot of each rootfs
	layers      []digest.Digest
	diffIDs     []digest.Digest
	stopSignal  string

	accounts accountsCache
}

func newImages(c *client.Client, snapshotter string, s snapshots.Snapshotter) *images {
	return &images{client: c, snapshotter: snapshotter, snapshots: s, stale: true, byID: map[string]*image{}}
}

// chooseSnapshotter takes overlayfs where containerd could load it.
func chooseSnapshotter(ctx context.Context, c *client.Client) (string, error) {
	plugins, err := c.IntrospectionService().Plugins(ctx, "type==io.containerd.snapshotter.v1")
	if err != nil {
		return "", fmt.Errorf("list snapshotters: %w", translateError(err))
	}
	ok := map[string]bool{}
	for _, p := range plugins.Plugins {
		ok[p.ID] = p.InitErr == nil
	}
	for _, name := range []string{"overlayfs", "native"} {
		if ok[name] {
			return name, nil
		}
	}
	return "", fmt.Errorf("containerd has neither the overlayfs nor the native snapshotter: %w", container.ErrInvalid)
}

// root is where the snapshotter keeps its files.
func (i *images) root(ctx context.Context) (string, error) {
	plugins, err := i.client.IntrospectionService().Plugins(ctx, "type==io.containerd.snapshotter.v1,id=="+i.snapshotter)
	if err != nil {
		return "", translateError(err)
	}
	for _, p := range plugins.Plugins {
		if root := p.Exports["root"]; p.ID == i.snapshotter && root != "" {
			return root, nil
		}
	}
	return "", fmt.Errorf("snapshotter %s does not report its root directory: %w", i.snapshotter, container.ErrNotFound)
}

func (i *images) invalidate() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.stale = true
}

// all returns the images by ID, and reloads them if the cache is stale.
func (i *images) all(ctx context.Context) (map[string]*image, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !i.stale {
		return i.byID, nil
	}
	list, err := i.client.ImageService().List(ctx)
	if err != nil {
		return nil, fmt.Errorf("list images: %w", translateError(err))
	}
	old := map[digest.Digest]*image{}
	for _, img := range i.byID {
		for _, t := range img.targets {
			old[t] = img
		}
	}
	fresh := map[string]*image{}
	for _, record := range list {
		if record.Labels[labelForeignArch] != "" {
			continue
		}
		img := old[record.Target.Digest]
		if img == nil {
			if img, err = i.read(ctx, record); err != nil {
				if errdefs.IsNotFound(err) || errors.Is(err, errDamaged) {
					continue // of another platform, half pulled or damaged: not present
				}
				return nil, fmt.Errorf("image %s: %w", record.Name, translateError(err))
			}
		}
		merged := fresh[img.ID]
		if merged == nil {
			merged = &image{Image: img.Image, config: img.config, chainID: img.chainID, layers: img.layers, diffIDs: img.diffIDs, stopSignal: img.stopSignal}
			// Reset the fields that addName rebuilds from the records.
			merged.Names = nil
			merged.Digests = nil
			merged.At = time.Time{}
			merged.Pulled = map[string][]string{}
			merged.Tags = map[string]container.Tag{}
			merged.imported = map[string]bool{}
			fresh[img.ID] = merged
		}
		if err := includeSources(ctx, i.client.ContentStore(), &record); err != nil {
			return nil, fmt.Errorf("image %s: %w", record.Name, translateError(err))
		}
		merged.addName(record)
	}
	for _, img := range fresh {
		slices.Sort(img.recordNames)
		slices.Sort(img.Names)
		slices.Sort(img.Digests)
		img.Names, img.Digests = slices.Compact(img.Names), slices.Compact(img.Digests)
	}
	i.byID = fresh
	i.stale = false
	return fresh, nil
}

func (img *image) addName(record coreimages.Image) {
	img.recordNames = append(img.recordNames, record.Name)
	img.targets = append(img.targets, record.Target.Digest)
	if record.UpdatedAt.After(img.At) {
		img.At = record.UpdatedAt
	}
	named, err := reference.ParseNormalizedNamed(record.Name)
	if err != nil {
		return // containerd's CRI also names images by their ID
	}
	if _, isDigest := named.(reference.Digested); !isDigest {
		img.Names = append(img.Names, named.String())
		img.Tags[named.String()] = container.Tag{Digest: record.Target.Digest.String(), At: record.UpdatedAt}
	}
	digested := named.Name() + "@" + record.Target.Digest.String()
	img.Digests = append(img.Digests, digested)
	if index := indexOf(record); index != "" {
		img.Digests = append(img.Digests, named.Name()+"@"+index.String())
	}
	// Pulled records the credentials with which each name was pulled. A record without labelPulledBy was imported,
	// so any pod may use its name and digest, even if another record has pulled the same digest.
	for _, n := range []string{named.String(), digested} {
		switch by := record.Labels[labelPulledBy]; {
		case by == "":
			img.imported[n] = true
			delete(img.Pulled, n)
		case !img.imported[n]:
			img.Pulled[n] = union(img.Pulled[n], strings.Split(by, ","))
		}
	}
}

// union returns the sorted union of a and b.
func union(a, b []string) []string {
	a = slices.Concat(a, b)
	slices.Sort(a)
	return slices.Compact(a)
}

// read loads an image's metadata from the content store.
func (i *images) read(ctx context.Context, record coreimages.Image) (*image, error) {
	store := verifiedReads{i.client.ContentStore()}
	manifest, err := coreimages.Manifest(ctx, store, record.Target, platforms.Default())
	if err != nil {
		return nil, err
	}
	raw, err := content.ReadBlob(ctx, store, manifest.Config)
	if err != nil {
		return nil, err
	}
	img, err := imageFromConfig(manifest.Config.Digest, raw)
	if err != nil {
		return nil, err
	}
	for _, layer := range manifest.Layers {
		img.Size += layer.Size
		img.layers = append(img.layers, layer.Digest)
	}
	return img, nil
}

// imageFromConfig decodes the configuration of the image with an ID.
func imageFromConfig(id digest.Digest, raw []byte) (*image, error) {
	var config ocispec.Image
	if err := json.Unmarshal(raw, &config); err != nil {
		return nil, err
	}
	img := &image{
		Image:      container.Image{ID: id.String(), User: config.Config.User, Size: int64(len(raw)), Healthcheck: imageHealthcheck(raw)},
		config:     config.Config,
		chainID:    identity.ChainID(config.RootFS.DiffIDs).String(),
		diffIDs:    config.RootFS.DiffIDs,
		stopSignal: config.Config.StopSignal,
	}
	img.Volumes = volumePaths(config.Config.Volumes)
	return img, nil
}

// find looks up an image by ID, name or digest.
func (i *images) find(ctx context.Context, name string) (*image, error) {
	all, err := i.all(ctx)
	if err != nil {
		return nil, err
	}
	if img, ok := all[name]; ok {
		return img, nil
	}
	full, err := container.ImageName(name)
	if err != nil {
		return nil, err
	}
	for _, id := range slices.Sorted(maps.Keys(all)) {
		if img := all[id]; slices.Contains(img.Names, full) || slices.Contains(img.Digests, full) {
			return img, nil
		}
	}
	return nil, fmt.Errorf("image %q: %w", name, container.ErrNotFound)
}

// unpack makes the snapshots of an image's layers.
func (i *images) unpack(ctx context.Context, img *image) error {
	record, err := i.client.ImageService().Get(ctx, img.recordNames[0])
	if err != nil {
		return err
	}
	return client.NewImage(i.client, record).Unpack(ctx, i.snapshotter)
}

// withUnpacked calls snapshot. If the image's layers are missing, it unpacks them and retries.
func (i *images) withUnpacked(ctx context.Context, img *image, snapshot func() ([]mount.Mount, error)) ([]mount.Mount, error) {
	mounts, err := snapshot()
	if !errdefs.IsNotFound(err) {
		return mounts, err
	}
	if err := i.unpack(ctx, img); err != nil {
		return nil, err
	}
	return snapshot()
}

const (
	readUsersTimeout = 5 * time.Minute // a large image may have to be unpacked
	removeTimeout    = 10 * time.Second
)

// user resolves a container's user.
func (i *images) user(ctx context.Context, img *image, sec container.Security) (specs.User, error) {
	files, err := img.accounts.get(func() (accounts, error) { return i.readUsers(ctx, img) })
	if err != nil {
		i.invalidate() // so that the next call retries
		return specs.User{}, fmt.Errorf("read the users of image %s: %w", img.ID, translateError(err))
	}
	return resolveUser(sec, img.config.User, files.passwd, files.group)
}

// readUsers reads an image's passwd and group files. It ignores the cancellation of ctx, because other callers
// share the result and its snapshot must be removed.
func (i *images) readUsers(ctx context.Context, img *image) (files accounts, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), readUsersTimeout)
	defer cancel()
	err = i.withFiles(ctx, img, func(dir string) error {
		files.passwd, err = readImageFile(dir, "etc/passwd")
		if err != nil {
			return err
		}
		files.group, err = readImageFile(dir, "etc/group")
		return err
	})
	return files, err
}

// withFiles calls read with a mount of the image, which no container can change.
func (i *images) withFiles(ctx context.Context, img *image, read func(root string) error) error {
	key := "troupe-view-" + rand.Text()
	mounts, err := i.withUnpacked(ctx, img, func() ([]mount.Mount, error) {
		return i.snapshots.View(ctx, key, img.chainID, snapshots.WithLabels(map[string]string{labelManagedSnapshot: "true", labelGCRoot: "true"}))
	})
	if err != nil {
		return err
	}
	err = mount.WithReadonlyTempMount(ctx, mounts, read)
	cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
	defer cancel()
	return errors.Join(err, i.snapshots.Remove(cleanupCtx, key))
}

// accountsMax is far more than any image's accounts need.
const accountsMax = 8 << 20

// readImageFile reads a file of an untrusted image. It resolves symlinks within root, returns nil for a
// missing or non-regular file, and rejects oversized files.
func readImageFile(root, name string) ([]byte, error) {
	path, err := continuity.RootPath(root, name)
	if err != nil {
		return nil, fmt.Errorf("%s of the image: %w: %w", name, err, container.ErrInvalid)
	}
	st, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !st.Mode().IsRegular() {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if st.Size() > accountsMax {
		return nil, fmt.Errorf("%s of the image has %d bytes, which exceeds the limit of %d: %w", name, st.Size(), accountsMax, container.ErrInvalid)
	}
	return os.ReadFile(path)
}

func (img *image) clone() container.Image {
	clone := img.Image
	clone.Names = slices.Clone(clone.Names)
	clone.Digests = slices.Clone(clone.Digests)
	clone.Pulled = maps.Clone(clone.Pulled)
	clone.Tags = maps.Clone(clone.Tags)
	return clone
}

// Image implements [container.Runtime].
func (r *Runtime) Image(ctx context.Context, name string) (container.Image, error) {
	img, err := r.images.find(r.withNamespace(ctx), name)
	if err != nil {
		return container.Image{}, err
	}
	return img.clone(), nil
}

// Images implements [container.Runtime].
func (r *Runtime) Images(ctx context.Context) ([]container.Image, error) {
	all, err := r.images.all(r.withNamespace(ctx))
	if err != nil {
		return nil, err
	}
	var out []container.Image
	for _, id := range slices.Sorted(maps.Keys(all)) {
		out = append(out, all[id].clone())
	}
	return out, nil
}

// Import implements [container.Runtime].
func (r *Runtime) Import(ctx context.Context, archive io.Reader) ([]container.Image, error) {
	imported, _, err := r.importImages(r.withNamespace(ctx), archive, func(string) {})
	if err != nil {
		return nil, fmt.Errorf("import images: %w", err)
	}
	return imported, nil
}

// importImages loads an archive into containerd, and returns its images and their name records. It calls
// beforeNaming with each name before any is reassigned. If an image is unusable, the old names are restored.
func (r *Runtime) importImages(ctx context.Context, archive io.Reader, beforeNaming func(name string)) ([]container.Image, []coreimages.Image, error) {
	began := time.Now()
	plain, err := decompress(archive)
	if err != nil {
		return nil, nil, err
	}
	root, err := r.images.root(ctx)
	if err != nil {
		return nil, nil, errors.Join(err, plain.Close())
	}
	limited := limitArchive(plain, func() (int64, error) {
		disk, err := diskOf(root)
		return disk.Free, err
	})
	defer limited.Close()
	before, err := r.client.ImageService().List(ctx)
	if err != nil {
		return nil, nil, translateError(err)
	}
	ctx, done, err := r.client.WithLease(ctx)
	if err != nil {
		return nil, nil, translateError(err)
	}
	defer func() {
		cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
		defer cancel()
		if err := done(cleanupCtx); err != nil {
			r.config.Log.Warn("cannot remove the containerd lease of an image import", "error", err)
		}
	}()
	previousByName := map[string]coreimages.Image{}
	for _, record := range before {
		previousByName[record.Name] = record
	}
	records, err := r.client.Import(ctx, limited, client.WithImageRefTranslator(archiveName),
		client.WithImageLabels(map[string]string{}), // drops the replaced image's labels, such as labelPulledBy
		client.WithSkipDigestRef(func(name string) bool { // called for each name before any is reassigned
			beforeNaming(name)
			if previous, ok := previousByName[name]; ok {
				r.protectFromGC(ctx, previous)
				r.keepIfPinned(ctx, previous)
			}
			return true
		}))
	if err != nil {
		switch {
		case errors.Is(err, container.ErrInvalid):
			return nil, nil, err // from decompression or limitArchive
		case errors.Is(err, coreimages.ErrEmptyWalk):
			return nil, nil, fmt.Errorf("no image for %s in the archive: %w: %w", platforms.DefaultString(), container.ErrInvalid, err)
		case errdefs.IsNotFound(err), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, tar.ErrHeader),
			strings.Contains(err.Error(), "unrecognized image format"):
			return nil, nil, fmt.Errorf("the archive is neither in docker save format nor an OCI layout: %w: %w", container.ErrInvalid, err)
		}
		return nil, nil, translateError(err)
	}
	r.images.invalidate()
	if len(records) == 0 {
		return nil, nil, fmt.Errorf("the archive contains no image name: %w: save the image with a name", container.ErrInvalid)
	}
	imported, err := r.prepareImported(ctx, records, began)
	if err != nil {
		return nil, nil, errors.Join(err, r.rollBackNames(ctx, records, previousByName))
	}
	return imported, records, nil
}

// protectFromGC adds an image that is about to lose its name to the lease of ctx, so that a rollback is
// possible. containerd deletes unnamed images.
func (r *Runtime) protectFromGC(ctx context.Context, record coreimages.Image) {
	id, _ := leases.FromContext(ctx)
	resource := leases.Resource{ID: record.Target.Digest.String(), Type: "content"}
	if err := r.client.LeasesService().AddResource(ctx, leases.Lease{ID: id}, resource); err != nil {
		r.config.Log.Warn("cannot protect an image that an import replaces from garbage collection", "image", record.Name, "error", err)
	}
}

// prepareImported unpacks images and reads their users, so that the first container need not wait. It repairs
// images that were unpacked before the import began.
func (r *Runtime) prepareImported(ctx context.Context, records []coreimages.Image, began time.Time) ([]container.Image, error) {
	imported := map[string]container.Image{}
	for _, record := range records {
		img, err := r.images.find(ctx, record.Name)
		if err != nil {
			return nil, err
		}
		if _, seen := imported[img.ID]; seen {
			continue
		}
		if err := r.repair(ctx, record, began, nil); err != nil {
			return nil, translateError(err)
		}
		// Resolving any user unpacks the image and caches its passwd and group files.
		if _, err := r.images.user(ctx, img, container.Security{User: "0"}); err != nil {
			return nil, err
		}
		imported[img.ID] = img.clone()
	}
	return slices.SortedFunc(maps.Values(imported), func(a, b container.Image) int { return cmp.Compare(a.ID, b.ID) }), nil
}

// rollBackNames restores the previous image names after an import of unusable images.
func (r *Runtime) rollBackNames(ctx context.Context, records []coreimages.Image, previousByName map[string]coreimages.Image) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
	defer cancel()
	defer r.images.invalidate()
	var errs []error
	for _, record := range records {
		var err error
		if previous, ok := previousByName[record.Name]; ok {
			_, err = r.client.ImageService().Update(ctx, previous, "target", "labels")
		} else {
			err = r.client.ImageService().Delete(ctx, record.Name)
		}
		if err != nil && !errdefs.IsNotFound(err) {
			errs = append(errs, fmt.Errorf("roll back image name %s: %w", record.Name, translateError(err)))
		}
	}
	return errors.Join(errs...)
}

// archiveName is the name that an OCI archive gives an image. A bare tag names nothing.
func archiveName(ref string) string {
	if !strings.ContainsAny(ref, "/:") {
		return ""
	}
	full, err := container.ImageName(ref)
	if err != nil {
		return ""
	}
	return full
}

// RemoveImage implements [container.Runtime]. Existing containers keep their root file systems.
func (r *Runtime) RemoveImage(ctx context.Context, name string) error {
	ctx = r.withNamespace(ctx)
	img, err := r.images.find(ctx, name)
	if err != nil {
		return fmt.Errorf("remove: %w", err)
	}
	toDelete := img.recordNames
	if full, err := container.ImageName(name); err == nil && slices.Contains(img.Names, full) {
		toDelete = slices.DeleteFunc(slices.Clone(img.recordNames), func(n string) bool {
			same, err := container.ImageName(n)
			return err != nil || same != full
		})
	}
	defer r.images.invalidate()
	for i, n := range toDelete {
		var options []coreimages.DeleteOpt
		if i == len(toDelete)-1 { // the space must be free before the node decides whether to evict pods
			options = append(options, coreimages.SynchronousDelete())
		}
		if err := r.client.ImageService().Delete(ctx, n, options...); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("remove image %s: %w", n, translateError(err))
		}
	}
	return nil
}
