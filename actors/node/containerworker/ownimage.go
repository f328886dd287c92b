package containerworker

import (
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// lastImage is the image of the last container that has exited.
type lastImage struct {
	image *container.Image // nil if it is unknown
	hash  string           // of that container's spec
}

// reuseImage selects the previous container's image, if the pod requests that. The runtime still has that image's
// files, so it is neither looked up nor pulled.
func (s *state) reuseImage() {
	if s.lastImage.image == nil || !dockercompat.KeepsImage(s.pod.Annotations, s.spec.Name) {
		return
	}
	if s.lastImage.hash != pod.Hash(s.spec) || s.nextImage().isVolume {
		return
	}
	s.images.phase = present
	s.images.own, s.images.ownName = *s.lastImage.image, s.ownImage()
}
