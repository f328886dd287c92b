package ctrd

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"

	"github.com/containerd/containerd/v2/core/content"
	coreimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/containerd/v2/pkg/labels"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/layers"
)

// Receive stores an image that a client pushes directly to the cluster, and requests only the missing layers. It
// then calls assignName, which must call NameCopy to keep the image from garbage collection. The catalog entry
// that it passes has no name, architecture or time.
//
// Layers are matched by diff ID, so a stored layer is reused however it is compressed. The
// manifest is therefore written here. The image keeps its ID.
func (r *Runtime) Receive(ctx context.Context, upload layers.Upload, assignName func(imagecatalog.Entry) error) error {
	return r.withTransferLease(ctx, func(ctx context.Context) error {
		keep := minimalReserve
		if upload.Restricted {
			keep = pressureReserve
		}
		guard, err := r.newDiskGuard(ctx, keep)
		if err != nil {
			return err
		}
		stored := map[digest.Digest]ocispec.Descriptor{}
		reusable := r.reusableLayers(ctx, upload)
		var missing []int
		for i, id := range upload.DiffIDs {
			if _, seen := stored[id]; seen {
				continue
			}
			var d ocispec.Descriptor
			if reusable[id] {
				var err error
				if d, err = r.findLayer(ctx, id); err != nil {
					return translateError(err)
				}
			}
			stored[id] = d
			if d.Digest == "" {
				missing = append(missing, i)
			}
		}
		if err := upload.Request(missing); err != nil {
			return err
		}
		for _, i := range missing {
			d, err := r.writeLayer(ctx, upload.Next(), upload.DiffIDs[i], guard)
			if err != nil {
				return fmt.Errorf("layer %d of %d: %w", i+1, len(upload.DiffIDs), translateError(err))
			}
			stored[upload.DiffIDs[i]] = d
		}
		m := ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest, Layers: []ocispec.Descriptor{}}
		for _, id := range upload.DiffIDs {
			m.Layers = append(m.Layers, stored[id])
		}
		if err := guard(int64(len(upload.Config))); err != nil {
			return fmt.Errorf("%w: %w", err, container.ErrInvalid)
		}
		target, err := r.writeManifest(ctx, &m, upload.Config)
		if err != nil {
			return translateError(err)
		}
		return assignName(entryOf(target, m))
	})
}

// reusableLayers returns the diff IDs for which a push can use a stored layer. A restricted client may reuse
// only the layers of the images in Upload.Own. It must send the others, to prove that it has their content.
func (r *Runtime) reusableLayers(ctx context.Context, u layers.Upload) map[digest.Digest]bool {
	reusable := map[digest.Digest]bool{}
	add := func(diffIDs []digest.Digest) {
		for _, id := range diffIDs {
			reusable[id] = true
		}
	}
	if !u.Restricted {
		add(u.DiffIDs)
		return reusable
	}
	for _, id := range u.Own {
		config := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageConfig, Digest: id}
		diffIDs, _ := coreimages.RootFS(ctx, r.client.ContentStore(), config) // without this image, the client sends its layers
		add(diffIDs)
	}
	return reusable
}

// writeManifest stores config, sets it in m and stores m.
func (r *Runtime) writeManifest(ctx context.Context, m *ocispec.Manifest, config []byte) (ocispec.Descriptor, error) {
	write := func(mediaType string, blob []byte) (ocispec.Descriptor, error) {
		d := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(blob), Size: int64(len(blob))}
		return d, content.WriteBlob(ctx, r.client.ContentStore(), "troupe-push-"+rand.Text(), bytes.NewReader(blob), d)
	}
	var target ocispec.Descriptor
	var err error
	if m.Config, err = write(ocispec.MediaTypeImageConfig, config); err != nil {
		return target, err
	}
	raw, err := json.Marshal(m)
	if err != nil {
		return target, err
	}
	if target, err = write(m.MediaType, raw); err != nil {
		return target, err
	}
	return target, r.linkBlobs(ctx, target, *m)
}

// findLayer returns a stored blob with that diff ID, or the zero descriptor.
func (r *Runtime) findLayer(ctx context.Context, diffID digest.Digest) (ocispec.Descriptor, error) {
	var candidates []content.Info
	err := r.blobs.Walk(ctx, func(info content.Info) error {
		candidates = append(candidates, info)
		return nil
	}, fmt.Sprintf("labels.%q==%s", labels.LabelUncompressed, diffID), "digest=="+diffID.String())
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	for _, info := range candidates {
		if stored, err := r.leaseBlob(ctx, info.Digest); err != nil {
			return ocispec.Descriptor{}, err
		} else if !stored || verifyBlob(ctx, r.blobs, info.Digest) != nil {
			continue // the client sends it again
		}
		d := ocispec.Descriptor{Digest: info.Digest, Size: info.Size}
		blob, err := r.blobs.ReaderAt(ctx, d)
		if err != nil {
			return d, err
		}
		d.MediaType = layerMediaType(bufio.NewReader(content.NewReader(blob)))
		return d, blob.Close()
	}
	return ocispec.Descriptor{}, nil
}

func layerMediaType(layer *bufio.Reader) string {
	start, _ := layer.Peek(10) // a read error is returned again by the next read
	switch compression.DetectCompression(start) {
	case compression.Gzip:
		return ocispec.MediaTypeImageLayerGzip
	case compression.Zstd:
		return ocispec.MediaTypeImageLayerZstd
	}
	return ocispec.MediaTypeImageLayer
}

// writeLayer stores a layer as it arrives, if its uncompressed content has that diff ID.
func (r *Runtime) writeLayer(ctx context.Context, layer io.Reader, diffID digest.Digest, guard diskGuard) (ocispec.Descriptor, error) {
	var d ocispec.Descriptor
	w, err := r.client.ContentStore().Writer(ctx, content.WithRef("troupe-push-"+rand.Text()))
	if err != nil {
		return d, err
	}
	defer w.Close() // an incomplete blob is deleted with the lease
	const callSize = 1 << 20
	out := bufio.NewWriterSize(w, callSize) // each write is a call to containerd
	copied := &layerCopy{from: layer, to: out, digester: digest.Canonical.Digester(), guard: guard}
	in := bufio.NewReaderSize(copied, callSize)
	d.MediaType = layerMediaType(in)
	if err = layers.Verify(in, diffID); err == nil {
		_, err = io.Copy(io.Discard, in) // up to the end of the layer's messages
	}
	switch {
	case copied.err != nil:
		return d, copied.err
	case err != nil:
		return d, fmt.Errorf("%w, so the image or archive is damaged: %w", err, container.ErrInvalid)
	}
	if err := out.Flush(); err != nil {
		return d, err
	}
	d.Digest, d.Size = copied.digester.Digest(), copied.size
	err = w.Commit(ctx, d.Size, d.Digest, content.WithLabels(map[string]string{labels.LabelUncompressed: diffID.String()}))
	if errdefs.IsAlreadyExists(fromGRPC(err)) {
		_, err = r.leaseBlob(ctx, d.Digest)
	}
	return d, err
}

// layerCopy writes what is read from it. It keeps its own error, so that a broken connection or
// a full disk is not reported as a damaged layer.
type layerCopy struct {
	from     io.Reader
	to       io.Writer
	digester digest.Digester
	size     int64
	guard    diskGuard
	err      error
}

// Read implements [io.Reader].
func (c *layerCopy) Read(b []byte) (int, error) {
	if c.err != nil {
		return 0, c.err
	}
	n, err := c.from.Read(b)
	c.digester.Hash().Write(b[:n])
	c.size += int64(n)
	if full := c.guard(int64(n)); full != nil {
		err = fmt.Errorf("%w: %w", full, container.ErrInvalid)
	} else if _, failed := c.to.Write(b[:n]); failed != nil {
		err = failed
	}
	if err != io.EOF {
		c.err = err
	}
	return n, err
}
