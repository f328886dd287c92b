package ctrd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	goruntime "runtime"
	"slices"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	coreimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/pkg/labels"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/layers"
)

// Cluster images are images that users load or push into the cluster instead of a registry. The control plane
// lists them in a catalog, and nodes fetch them from each other. This file stores this node's copies in
// containerd; apiserver/clusterimages decides which to store.

const (
	// labelMark holds a copy's Mark, which identifies the catalog that listed it.
	labelMark = "troupe.sh/catalog"
	// labelIndex holds the digest of the image's OCI index, on a record whose target is the manifest.
	labelIndex = "troupe.sh/index"
	// labelForeignArch holds the architecture of an image that this node stores but cannot run. The
	// record's name is the image's name, "#" and the architecture.
	labelForeignArch = "troupe.sh/foreign-architecture"

	// resumeWithin is how long the blobs of an interrupted transfer are kept.
	resumeWithin = time.Hour
)

// recordName returns the name of the containerd image record for a catalog entry.
func recordName(e imagecatalog.Entry) string {
	if e.Arch == goruntime.GOARCH {
		return e.Name
	}
	return e.Name + "#" + e.Arch
}

// Load is Import, and also describes each name that the archive contained. It calls
// beforeNaming with each name, after it has read the archive and before it changes any name.
func (r *Runtime) Load(ctx context.Context, archive io.Reader, beforeNaming func(name string)) ([]container.Image, []imagecatalog.Entry, error) {
	ctx = r.withNamespace(ctx)
	imported, records, err := r.importImages(ctx, archive, beforeNaming)
	if err != nil {
		return nil, nil, fmt.Errorf("import images: %w", err)
	}
	var entries []imagecatalog.Entry
	for _, record := range records {
		e, err := r.catalogEntry(ctx, record)
		if errors.Is(err, container.ErrInvalid) {
			continue // no pod can refer to that name
		}
		if err != nil {
			return nil, nil, fmt.Errorf("read image %s: %w", record.Name, translateError(err))
		}
		entries = append(entries, e)
	}
	return imported, entries, nil
}

// lastManifest remembers the last manifest that was read through it.
type lastManifest struct {
	content.Provider
	descriptor ocispec.Descriptor
}

// ReaderAt implements [content.Provider].
func (l *lastManifest) ReaderAt(ctx context.Context, d ocispec.Descriptor) (content.ReaderAt, error) {
	if coreimages.IsManifestType(d.MediaType) {
		l.descriptor = d
	}
	return l.Provider.ReaderAt(ctx, d)
}

// catalogEntry returns the entry for a record. Of an index it takes the manifest that this node runs.
func (r *Runtime) catalogEntry(ctx context.Context, record coreimages.Image) (imagecatalog.Entry, error) {
	name, arch := record.Name, goruntime.GOARCH
	if foreign := record.Labels[labelForeignArch]; foreign != "" {
		suffixLen := len("#") + len(foreign) // see recordName
		name = name[:max(0, len(name)-suffixLen)]
		arch = foreign
	}
	if full, err := container.ImageName(name); err != nil || full != name {
		return imagecatalog.Entry{}, fmt.Errorf("%q is not a normalized image name: %w", name, container.ErrInvalid)
	}
	store := &lastManifest{Provider: verifiedReads{r.client.ContentStore()}}
	manifest, err := coreimages.Manifest(ctx, store, record.Target, platforms.Default())
	if err != nil {
		return imagecatalog.Entry{}, err
	}
	e := entryOf(store.descriptor, manifest)
	e.Name = name
	e.Arch = arch
	e.Loaded = record.UpdatedAt.Unix()
	e.Index = indexOf(record)
	if record.Target.Digest != e.Manifest { // the record points to the index itself
		e.Index = record.Target.Digest
	}
	return e, nil
}

// indexOf returns the digest in a copy's labelIndex, if any.
func indexOf(record coreimages.Image) digest.Digest {
	if d := digest.Digest(record.Labels[labelIndex]); record.Labels[labelPulledBy] == "" && d.Validate() == nil {
		return d
	}
	return ""
}

func entryOf(d ocispec.Descriptor, m ocispec.Manifest) imagecatalog.Entry {
	e := imagecatalog.Entry{ID: m.Config.Digest, Manifest: d.Digest, ManifestSize: d.Size, Size: m.Config.Size}
	for _, layer := range m.Layers {
		e.Size += layer.Size
	}
	return e
}

// Copies lists the images that did not come from a registry, one for each name. If entries are given, it reads
// only the images with their names and architectures. An image whose manifest is missing or damaged does not count
// as a copy, and neither does a name to which no pod can refer.
func (r *Runtime) Copies(ctx context.Context, only ...imagecatalog.Entry) ([]imagecatalog.Copy, error) {
	ctx = r.withNamespace(ctx)
	records, err := r.recordsOf(ctx, only)
	if err != nil {
		return nil, fmt.Errorf("list images: %w", translateError(err))
	}
	var copies []imagecatalog.Copy
	for _, record := range records {
		if record.Labels[labelPulledBy] != "" {
			continue
		}
		switch e, err := r.catalogEntry(ctx, record); {
		case err == nil:
			copies = append(copies, imagecatalog.Copy{Entry: e, Mark: record.Labels[labelMark]})
		case !errdefs.IsNotFound(err) && !errors.Is(err, errDamaged) && !errors.Is(err, container.ErrInvalid):
			return nil, fmt.Errorf("read image %s: %w", record.Name, translateError(err))
		}
	}
	return copies, nil
}

// recordsOf returns the image records of the entries, or all records if there are no entries.
func (r *Runtime) recordsOf(ctx context.Context, entries []imagecatalog.Entry) (records []coreimages.Image, err error) {
	if len(entries) == 0 {
		return r.client.ImageService().List(ctx)
	}
	distinct := imagecatalog.Catalog{}.With(entries...).Images
	for _, e := range distinct {
		if record, err := r.client.ImageService().Get(ctx, recordName(e)); err == nil {
			records = append(records, record)
		} else if !errdefs.IsNotFound(err) {
			return nil, err
		}
	}
	return records, nil
}

// MarkCopy sets the Mark of a copy, if it still exists.
func (r *Runtime) MarkCopy(ctx context.Context, c imagecatalog.Copy) error {
	ctx = r.withNamespace(ctx)
	record, err := r.client.ImageService().Get(ctx, recordName(c.Entry))
	if err == nil && record.Labels[labelPulledBy] == "" {
		record.Labels = map[string]string{labelMark: c.Mark}
		_, err = r.client.ImageService().Update(ctx, record, "labels."+labelMark)
	}
	if err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("label image %s: %w", c.Name, translateError(err))
	}
	return nil
}

// RemoveCopy removes a copy, if it still exists and still has its Mark.
func (r *Runtime) RemoveCopy(ctx context.Context, c imagecatalog.Copy) error {
	ctx = r.withNamespace(ctx)
	defer r.images.invalidate()
	record, err := r.client.ImageService().Get(ctx, recordName(c.Entry))
	if err == nil && record.Labels[labelPulledBy] == "" && record.Labels[labelMark] == c.Mark {
		err = r.client.ImageService().Delete(ctx, record.Name)
	}
	if err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("remove image %s: %w", c.Name, translateError(err))
	}
	return nil
}

// NameCopy points a name to an image whose blobs are stored.
func (r *Runtime) NameCopy(ctx context.Context, c imagecatalog.Copy) error {
	ctx = r.withNamespace(ctx)
	defer r.images.invalidate()
	target, _, err := r.readManifest(ctx, c.Manifest)
	if err != nil {
		return fmt.Errorf("read the manifest of %s: %w", c.Name, translateError(err))
	}
	record := coreimages.Image{Name: recordName(c.Entry), Target: target, Labels: map[string]string{labelMark: c.Mark}}
	if c.Index != "" {
		record.Labels[labelIndex] = c.Index.String()
	}
	if c.Arch != goruntime.GOARCH {
		record.Labels[labelForeignArch] = c.Arch
	}
	if _, err = r.client.ImageService().Update(ctx, record, "target", "labels"); errdefs.IsNotFound(err) {
		_, err = r.client.ImageService().Create(ctx, record)
	}
	if err != nil {
		return fmt.Errorf("name image %s: %w", c.Name, translateError(err))
	}
	return nil
}

// Unpack prepares an image for its first container.
func (r *Runtime) Unpack(ctx context.Context, name string) (container.Image, error) {
	ctx = r.withNamespace(ctx)
	img, err := r.images.find(ctx, name)
	if err != nil {
		return container.Image{}, err
	}
	// Resolving any user unpacks the image and caches its passwd and group files.
	if _, err := r.images.user(ctx, img, container.Security{User: "0"}); err != nil {
		return container.Image{}, err
	}
	return img.clone(), nil
}

func (r *Runtime) readManifest(ctx context.Context, d digest.Digest) (ocispec.Descriptor, ocispec.Manifest, error) {
	target := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageManifest, Digest: d}
	var m ocispec.Manifest
	raw, err := content.ReadBlob(ctx, verifiedReads{r.client.ContentStore()}, target)
	if err == nil {
		err = json.Unmarshal(raw, &m)
	}
	target.Size = int64(len(raw))
	if m.MediaType != "" {
		target.MediaType = m.MediaType
	}
	return target, m, err
}

// ClusterBlob opens the manifest, the configuration or a layer of an image. The caller must have
// checked that manifest is in the catalog: any node may read these blobs.
func (r *Runtime) ClusterBlob(ctx context.Context, manifest digest.Digest, wanted func(digest.Digest) bool) (content.ReaderAt, error) {
	ctx = r.withNamespace(ctx)
	target, m, err := r.readManifest(ctx, manifest)
	if err != nil {
		return nil, translateError(err)
	}
	for _, d := range slices.Concat([]ocispec.Descriptor{target, m.Config}, m.Layers) {
		if wanted(d.Digest) {
			return r.blobs.ReaderAt(ctx, ocispec.Descriptor{Digest: d.Digest})
		}
	}
	return nil, fmt.Errorf("blob of image %s: %w", manifest, container.ErrNotFound)
}

// withTransferLease runs transfer under a lease. After a failure the lease stays for a while, so
// that another attempt finds the blobs that are complete.
func (r *Runtime) withTransferLease(ctx context.Context, transfer func(context.Context) error) error {
	ctx = r.withNamespace(ctx)
	service := r.client.LeasesService()
	lease, err := service.Create(ctx, leases.WithRandomID(), leases.WithExpiration(blobLeaseTTL))
	if err != nil {
		return translateError(err)
	}
	err = transfer(leases.WithLease(ctx, lease.ID))
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
	defer cancel()
	var cleanup error
	if err != nil && !errors.Is(err, container.ErrInvalid) {
		cleanup = r.keepBlobs(ctx, lease)
	}
	cleanup = errors.Join(cleanup, service.Delete(ctx, lease))
	if cleanup != nil {
		r.config.Log.Warn("cannot release the containerd lease of an image transfer", "error", cleanup)
	}
	return err
}

// keepBlobs copies the complete blobs of a lease to one that expires after resumeWithin.
func (r *Runtime) keepBlobs(ctx context.Context, from leases.Lease) error {
	service := r.client.LeasesService()
	resources, err := service.ListResources(ctx, from)
	resources = slices.DeleteFunc(resources, func(r leases.Resource) bool { return r.Type != "content" })
	if err != nil || len(resources) == 0 {
		return err
	}
	to, err := service.Create(ctx, leases.WithRandomID(), leases.WithExpiration(resumeWithin))
	for _, resource := range resources {
		if err == nil {
			err = service.AddResource(ctx, to, resource)
		}
	}
	return err
}

// leaseBlob adds a stored blob to the lease of ctx. It reports false if the blob is not stored.
func (r *Runtime) leaseBlob(ctx context.Context, d digest.Digest) (bool, error) {
	_, err := r.blobs.Info(ctx, d)
	if err == nil {
		id, _ := leases.FromContext(ctx)
		err = r.client.LeasesService().AddResource(ctx, leases.Lease{ID: id}, leases.Resource{ID: d.String(), Type: "content"})
	}
	if err == nil {
		_, err = r.blobs.Info(ctx, d) // containerd may have collected it in between
	}
	if errdefs.IsNotFound(fromGRPC(err)) {
		return false, nil
	}
	return err == nil, translateError(err)
}

// FetchCopy downloads the missing blobs of an image from other nodes, and then calls assignName, which must call
// NameCopy. It tries the groups of peers in order.
func (r *Runtime) FetchCopy(ctx context.Context, e imagecatalog.Entry, groups []layers.Nodes, p *container.Progress, assignName func() error) error {
	return r.storeCopy(ctx, e, p, minimalReserve, assignName, r.fromPeers(e, groups))
}

// ReplicateCopy is FetchCopy for a copy that nothing waits for. It stops before the disk comes under pressure.
func (r *Runtime) ReplicateCopy(ctx context.Context, e imagecatalog.Entry, groups []layers.Nodes, assignName func() error) error {
	return r.storeCopy(ctx, e, nil, pressureReserve, assignName, r.fromPeers(e, groups))
}

func (r *Runtime) fromPeers(e imagecatalog.Entry, groups []layers.Nodes) blobSource {
	var peers []*layers.Peers
	for _, nodes := range groups {
		peers = append(peers, layers.NewPeers(r.config.Node, nodes, e.Manifest.String(), r.client.ContentStore(), r.config.Log))
	}
	return func(ctx context.Context, d ocispec.Descriptor, onProgress func(int64)) error {
		failure := layers.ErrNoCopy
		for _, group := range peers {
			err := group.Fetch(ctx, d, onProgress)
			if err == nil {
				return nil
			}
			if !errors.Is(err, layers.ErrNoCopy) {
				failure = err
			}
		}
		return failure
	}
}

// ImportCopy is FetchCopy from files that are named by the hexadecimal part of their digests.
func (r *Runtime) ImportCopy(ctx context.Context, e imagecatalog.Entry, blobs fs.FS, assignName func() error) error {
	return r.storeCopy(ctx, e, nil, minimalReserve, assignName, func(ctx context.Context, d ocispec.Descriptor, _ func(int64)) error {
		if err := d.Digest.Validate(); err != nil {
			return err
		}
		f, err := blobs.Open(d.Digest.Encoded())
		if err != nil {
			return err
		}
		defer f.Close()
		return translateError(content.WriteBlob(ctx, r.client.ContentStore(), "restore-"+d.Digest.String(), f, d))
	})
}

// blobSource writes a blob to the content store, and reports the bytes so far to onProgress.
type blobSource func(ctx context.Context, d ocispec.Descriptor, onProgress func(bytes int64)) error

// storeCopy stores an image's missing blobs. It calls assignName while a containerd lease still protects them
// from garbage collection.
func (r *Runtime) storeCopy(ctx context.Context, e imagecatalog.Entry, p *container.Progress, keep reserve, assignName func() error, from blobSource) error {
	return r.withTransferLease(ctx, func(ctx context.Context) error {
		guard, err := r.newDiskGuard(ctx, keep)
		if err != nil {
			return err
		}
		if err := r.fetchBlob(ctx, from, guard, ocispec.Descriptor{Digest: e.Manifest, Size: e.ManifestSize}, nil); err != nil {
			return err
		}
		target, m, err := r.readManifest(ctx, e.Manifest)
		if err != nil {
			return translateError(err)
		}
		for _, layer := range m.Layers {
			p.Expect(layer.Digest.String(), layer.Size, false)
		}
		for _, d := range slices.Concat([]ocispec.Descriptor{m.Config}, m.Layers) {
			if err := r.fetchBlob(ctx, from, guard, d, p); err != nil {
				return err
			}
		}
		if err := r.linkBlobs(ctx, target, m); err != nil {
			return translateError(err)
		}
		return assignName()
	})
}

func (r *Runtime) fetchBlob(ctx context.Context, from blobSource, guard diskGuard, d ocispec.Descriptor, p *container.Progress) error {
	if stored, err := r.leaseBlob(ctx, d.Digest); stored || err != nil {
		p.Here(d.Digest.String(), d.Size)
		return err
	}
	if err := guard(d.Size); err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	err := from(ctx, d, func(bytes int64) {
		p.Here(d.Digest.String(), bytes)
		if err := guard(d.Size - bytes); errors.Is(err, errDiskReserve) {
			stop(err)
		}
	})
	if cause := context.Cause(ctx); errors.Is(cause, errDiskReserve) {
		return cause
	}
	if err != nil {
		return err
	}
	p.Here(d.Digest.String(), d.Size)
	return nil
}

// linkBlobs makes a manifest keep its blobs from containerd's garbage collection. It also labels
// each layer with its diff ID, by which a later push finds the layer.
func (r *Runtime) linkBlobs(ctx context.Context, target ocispec.Descriptor, m ocispec.Manifest) error {
	store := r.client.ContentStore()
	labelChildren := coreimages.SetChildrenLabels(store, coreimages.ChildrenHandler(store))
	if _, err := labelChildren(ctx, target); err != nil {
		return err
	}
	diffIDs, err := coreimages.RootFS(ctx, store, m.Config)
	if err != nil {
		return err
	}
	for i, layer := range m.Layers[:min(len(m.Layers), len(diffIDs))] {
		info := content.Info{Digest: layer.Digest, Labels: map[string]string{labels.LabelUncompressed: diffIDs[i].String()}}
		if _, err := store.Update(ctx, info, "labels."+labels.LabelUncompressed); err != nil {
			return err
		}
	}
	return nil
}
