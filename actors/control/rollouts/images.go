package rollouts

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/trial"
	"github.com/troupe-sh/troupe/cluster/imageindex"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Restoring the last good pod template does not help if its image tag now refers to a broken image. This
// file records which images the good template ran, and pins moved tags to them in a rollback. The catalog
// lists the cluster images, which were pushed to the cluster itself instead of a registry.

// imageIDs maps image references, as a pod has them, to the imageID in the container's status.
// That is REPOSITORY@DIGEST for an image from a registry, and the image's ID for any other.
type imageIDs map[string]string

// imagesRunBy returns the images that pods run. Where the pods differ, the oldest one counts.
func imagesRunBy(pods ...*corev1.Pod) imageIDs {
	ids := imageIDs{}
	newestFirst := func(a, b *corev1.Pod) int { return b.CreationTimestamp.Compare(a.CreationTimestamp.Time) }
	for _, pod := range slices.SortedStableFunc(slices.Values(pods), newestFirst) {
		statuses := trial.Statuses(pod)
		for _, c := range containersOf(&pod.Spec) {
			if i := slices.IndexFunc(statuses, func(s corev1.ContainerStatus) bool { return s.Name == c.Name && s.ImageID != "" }); i >= 0 {
				ids[c.Image] = statuses[i].ImageID
			}
		}
	}
	return ids
}

func containersOf(spec *corev1.PodSpec) (all []*corev1.Container) {
	for _, list := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
		for i := range list {
			all = append(all, &list[i])
		}
	}
	return all
}

// refreshGoodImages updates the record when the good template's pods run newer images under the same tags.
// Like a new template, those images must first stay ready for the probation period.
func (s *reconcilePass) refreshGoodImages() {
	if !s.complete() {
		return
	}
	images := imagesRunBy(s.pods...)
	if maps.Equal(images, s.record.GoodImages) {
		return
	}
	inProbation := s.requeueIfBefore(s.lastReady().Add(probation))
	if !inProbation {
		s.record.GoodImages = images
	}
}

// pinMovedTags adds the digest that ran to each tag of the good template that now refers to another
// image. It leaves the other tags alone, so that the remaining good pods need no replacement.
// It returns the value of rollback.Images.
func (s *reconcilePass) pinMovedTags() string {
	catalog, _ := new(imageindex.Index).Read(s.hub) // an invalid catalog is reported when an image is pushed
	rec := s.record
	rec.Good = rec.Good.DeepCopy()
	var notes []string
	for _, c := range containersOf(&rec.Good.Spec) {
		tag, goodID := c.Image, rec.GoodImages[c.Image]
		if goodID == "" || strings.Contains(tag, "@") || !s.tagMoved(catalog, tag, goodID) {
			continue
		}
		if pinned := pinnedReference(catalog, tag, goodID); pinned != "" {
			c.Image = pinned
			rec.GoodImages[pinned] = goodID
			notes = append(notes, fmt.Sprintf("; the tag %s has moved, so the template is pinned to the digest that ran and ignores later pushes", tag))
		} else {
			notes = append(notes, fmt.Sprintf("; the tag %s has moved and the image that ran cannot be restored, so new pods may fail until you push a working image", tag))
		}
	}
	return strings.Join(slices.Compact(notes), "")
}

// tagMoved reports whether tag is known to refer to another image than goodID.
func (s *reconcilePass) tagMoved(catalog imagecatalog.Catalog, tag, goodID string) bool {
	if listed := entriesFor(catalog, tag); len(listed) > 0 {
		return !slices.ContainsFunc(listed, func(e imagecatalog.Entry) bool { return e.ID.String() == goodID })
	}
	return slices.ContainsFunc(s.updatedPods, func(pod *corev1.Pod) bool {
		id := imagesRunBy(pod)[tag]
		return id != "" && id != goodID
	})
}

// pinnedReference returns tag with the digest of the image goodID, or "" if nodes could not get that image.
func pinnedReference(catalog imagecatalog.Catalog, tag, goodID string) string {
	if _, imageDigest, fromRegistry := strings.Cut(goodID, "@"); fromRegistry {
		pinned := tag + "@" + imageDigest
		if _, err := container.ImageName(pinned); err != nil { // the digest comes from a node and may be invalid
			return ""
		}
		return pinned
	}
	if len(entriesFor(catalog, tag)) > 1 { // the digest of a cluster image covers only one architecture
		return ""
	}
	for _, e := range catalog.Images {
		if pinned := tag + "@" + e.Manifest.String(); e.ID.String() == goodID && len(entriesFor(catalog, pinned)) > 0 {
			return pinned
		}
	}
	return ""
}

// entriesFor returns the catalog's entries that match an image reference.
func entriesFor(catalog imagecatalog.Catalog, image string) []imagecatalog.Entry {
	full, _ := container.ImageName(image) // an invalid name matches nothing
	return catalog.Without(func(e imagecatalog.Entry) bool { return !e.Matches(full) }).Images
}
