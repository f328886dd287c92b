package pod

// Messages between the eviction and images actors, under disk pressure.
type (
	// CollectImages requests the removal of all unused images. The reply is ImagesCollected.
	CollectImages struct{}

	// ImagesCollected reports that all removable images were removed.
	ImagesCollected struct{}
)

// Files is the disk usage of a pod's volumes and logs, in bytes.
type Files struct {
	All     int64
	Volumes map[string]int64 // by name
	Logs    map[string]int64 // by container
	Inodes  int64            // the number of files and directories in All
}
