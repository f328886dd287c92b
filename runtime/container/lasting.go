package container

import "time"

// Lasting is the latest attempt of a container with [Spec.KeepVolumes], with the places of its files.
type Lasting struct {
	Container
	PodCreated  time.Time
	Dirs        []WritableDir // sorted by ContainerPath
	MountPoints []string      // in the container; the runtime creates those that the image lacks
}

// WritableDir is a container's writable layer, or a VOLUME of its image.
type WritableDir struct {
	HostPath, ContainerPath string
	// Filled is when HostPath had received the image's files. It is zero for the upper layer of overlayfs, which
	// begins empty.
	Filled time.Time
}
