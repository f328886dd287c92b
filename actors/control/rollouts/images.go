package rollouts

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/cluster/imageindex"
	"github.com/troupe-sh/troupe/runtime/container"
)

// imageIDs maps image references, as a pod has them, to the imageID in the container's status.
// That is REPOSITORY@DIGEST for an image from a registry, and the image's ID for any other.
type imageIDs map[string]string

// imagesRunBy returns the images that pods run. Where the pods differ, the oldest one counts.
func imagesRunBy(pods ...*corev1.Pod) imageIDs {
	ids := imageIDs{}
	newestFirst := func(a, b *corev1.Pod) int { return b.CreationTimestamp.Compare(a.CreationTimestamp.Time) }
	for _, pod := range slices.SortedStableFunc(slices.Values(pods), newestFirst) {
		statuses := containerStatuses(pod)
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

// refreshGoodImages follows the pods of the good template to newer images under the same tags.
// Those images have the same probation as a template.
func (s *step) refreshGoodImages() {
	if !s.complete() {
		return
	}
	if images := imagesRunBy(s.pods...); !maps.Equal(images, s.record.GoodImages) && !s.wakeAt(s.lastReady().Add(probation)) {
		s.record.GoodImages = images
	}
}

// pinMovedTags adds the digest that ran to each tag of the good template that now refers to another
// image. It leaves the other tags alone, so that the remaining good pods need no replacement.
// It returns the value of rollback.Images.
func (s *step) pinMovedTags() string {
	catalog, _ := new(imageindex.Index).Read(s.hub) // pushes report an invalid one
	r := s.record
	r.Good = r.Good.DeepCopy()
	var notes []string
	for _, c := range containersOf(&r.Good.Spec) {
		tag, ran := c.Image, r.GoodImages[c.Image]
		if ran == "" || strings.Contains(tag, "@") || !s.tagMoved(catalog, tag, ran) {
			continue
		}
		if pinned := pin(catalog, tag, ran); pinned != "" {
			c.Image, r.GoodImages[pinned] = pinned, ran
			notes = append(notes, fmt.Sprintf("; the tag %s has moved, so the template is pinned to the digest that ran and ignores later pushes", tag))
		} else {
			notes = append(notes, fmt.Sprintf("; the tag %s has moved and the image that ran cannot be restored, so new pods may fail until you push a working image", tag))
		}
	}
	return strings.Join(slices.Compact(notes), "")
}

// tagMoved reports whether tag is known to refer to another image than ran.
func (s *step) tagMoved(catalog imagecatalog.Catalog, tag, ran string) bool {
	if listed := entriesFor(catalog, tag); len(listed) > 0 {
		return !slices.ContainsFunc(listed, func(e imagecatalog.Entry) bool { return e.ID.String() == ran })
	}
	return slices.ContainsFunc(s.updated, func(pod *corev1.Pod) bool {
		id := imagesRunBy(pod)[tag]
		return id != "" && id != ran
	})
}

// pin returns tag with the digest of the image ran, or "" if nodes could not get that image.
func pin(catalog imagecatalog.Catalog, tag, ran string) string {
	if _, d, pulled := strings.Cut(ran, "@"); pulled {
		if _, err := container.ImageName(tag + "@" + d); err != nil { // a node wrote d
			return ""
		}
		return tag + "@" + d
	}
	if len(entriesFor(catalog, tag)) > 1 { // the digest of a cluster image covers only one architecture
		return ""
	}
	for _, e := range catalog.Images {
		if pinned := tag + "@" + e.Manifest.String(); e.ID.String() == ran && len(entriesFor(catalog, pinned)) > 0 {
			return pinned
		}
	}
	return ""
}

func entriesFor(catalog imagecatalog.Catalog, image string) []imagecatalog.Entry {
	full, _ := container.ImageName(image) // an invalid name matches nothing
	return catalog.Without(func(e imagecatalog.Entry) bool { return !e.Matches(full) }).Images
}
