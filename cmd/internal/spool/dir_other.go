//go:build !linux

package spool

// isBetter returns false: macOS and Windows keep temporary files on a disk.
func isBetter(_, _ string) bool { return false }
