package dockercompat

import "strings"

// ImageDigestsAnnotation of a pod lists ARCHITECTURE=IMAGE@DIGEST. On a node of that architecture, a container with
// that IMAGE runs the cluster image with that digest. Unlike a registry's images, the cluster images of one tag have
// no common digest that the container's spec could hold.
const ImageDigestsAnnotation = "troupe.sh/cluster-image-digests"

// PinnedImage returns image with its digest from a pod's [ImageDigestsAnnotation], if it has one.
func PinnedImage(annotations map[string]string, image, architecture string) string {
	for _, entry := range Split(annotations[ImageDigestsAnnotation]) {
		if digest, ok := strings.CutPrefix(entry, architecture+"="+image+"@"); ok {
			return image + "@" + digest
		}
	}
	return image
}

// PinnedImages returns each IMAGE@DIGEST in a pod's [ImageDigestsAnnotation].
func PinnedImages(annotations map[string]string) (images []string) {
	for _, entry := range Split(annotations[ImageDigestsAnnotation]) {
		_, image, _ := strings.Cut(entry, "=")
		images = append(images, image)
	}
	return images
}
