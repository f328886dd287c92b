package persistent

// UsableSize returns the bytes of a volume that files can occupy, which excludes the file system's
// own structures. As in df, it is the base of the usage percentage. available is nil if unknown.
func UsableSize(size, used int64, available *int64) int64 {
	if available != nil {
		size = used + *available
	}
	return max(size, 1) // callers divide by it
}
