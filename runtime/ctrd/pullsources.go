package ctrd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/content"
	coreimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
)

// labelSources lists the credential sources, such as pull Secrets, that have access to an image. It is on the manifest,
// so it does not follow a tag to another image.
const labelSources = "troupe.sh/credential-sources"

// RecordSources adds the IDs of credential sources to the fingerprints in [container.Image.Pulled].
func (r *Runtime) RecordSources(ctx context.Context, imageID string, sources []string) error {
	const most = 120 // a label has 4,096 bytes, and an ID at most 32
	ctx = r.withNamespace(ctx)
	unlock, err := r.pullLocks.lock(ctx, labelSources)
	if err != nil {
		return err
	}
	defer unlock()
	img, err := r.images.find(ctx, imageID)
	if err != nil {
		return err
	}
	defer r.images.invalidate()
	for _, manifest := range img.targets {
		info, err := r.blobs.Info(ctx, manifest)
		if err == nil {
			info.Labels = map[string]string{labelSources: appendToList(info.Labels[labelSources], sources, most)}
			_, err = r.blobs.Update(ctx, info, "labels."+labelSources)
		}
		if err != nil {
			return fmt.Errorf("label manifest %s: %w", manifest, translateError(err))
		}
	}
	return nil
}

// includeSources adds the sources of a pulled image to labelPulledBy in this copy of its record.
func includeSources(ctx context.Context, store content.InfoProvider, record *coreimages.Image) error {
	if record.Labels[labelPulledBy] == "" {
		return nil
	}
	info, err := store.Info(ctx, record.Target.Digest)
	if err != nil && !errdefs.IsNotFound(err) {
		return err
	}
	if sources := info.Labels[labelSources]; sources != "" {
		record.Labels[labelPulledBy] += "," + sources
	}
	return nil
}

// appendToList adds the items that a comma-separated list lacks, and keeps the newest.
func appendToList(list string, items []string, most int) string {
	all := strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
	for _, item := range items {
		if !slices.Contains(all, item) {
			all = append(all, item)
		}
	}
	return strings.Join(all[max(0, len(all)-most):], ",")
}
