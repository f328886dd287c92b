package pod

// Between eviction and images, when the disk is nearly full.
type (
	// CollectImages has all images go that no container uses. The reply is
	// ImagesCollected.
	CollectImages struct{}

	// ImagesCollected says that those which may go have gone.
	ImagesCollected struct{}
)

// Files is how many bytes of the disk a pod's volumes and logs take.
type Files struct {
	All     int64
	Volumes map[string]int64 // by name
	Logs    map[string]int64 // by container
}
