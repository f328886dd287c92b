package persistent

const (
	// BlockSize is the unit of a disk's size.
	BlockSize = 4096
	// MinDiskSize leaves space for data besides ext4's journal.
	MinDiskSize = 16 << 20
)

// DiskSize returns the size of the disk that a node creates for a volume's capacity.
func DiskSize(capacity int64) int64 {
	return (max(capacity, MinDiskSize) + BlockSize - 1) / BlockSize * BlockSize
}
