//go:build unix

package cluster

import (
	"os"
	"syscall"
)

// ownerOf returns the user ID of a file's owner, or -1.
func ownerOf(path string) int {
	info, err := os.Stat(path)
	if err != nil {
		return -1
	}
	return int(info.Sys().(*syscall.Stat_t).Uid)
}
