package spool

import "golang.org/x/sys/unix"

// isBetter reports whether large files belong in the directory other rather than in usual.
func isBetter(other, usual string) bool {
	var otherFS, usualFS unix.Statfs_t
	if unix.Access(other, unix.W_OK) != nil || unix.Statfs(other, &otherFS) != nil || unix.Statfs(usual, &usualFS) != nil {
		return false
	}
	return isLargerThanTmpfs(otherFS, usualFS)
}

func isLargerThanTmpfs(other, usual unix.Statfs_t) bool {
	free := func(s unix.Statfs_t) uint64 { return s.Bavail * uint64(s.Bsize) }
	return usual.Type == unix.TMPFS_MAGIC && free(other) > free(usual)
}
