package container

// KeptVolumes describes the VOLUMEs of a container with [Spec.KeepVolumes].
type KeptVolumes struct {
	// Latest is the container's latest attempt. It can be zero if there are no Volumes.
	Latest Container
	// Volumes has a mount for each VOLUME that no other mount replaces.
	Volumes []Mount
	// MountPoints has the paths of all mounts in the container.
	MountPoints []string
}
