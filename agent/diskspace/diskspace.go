// Package diskspace stops a large write before it puts the node under disk pressure.
package diskspace

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/host"
)

// Guard is a writer that discards its input, and fails if storing it would leave the node's data disk nearly
// full. It checks at each write, because the total size is not known in advance, and pods use the disk too.
type Guard struct {
	target, dataDir string
	statfs          func(string, *unix.Statfs_t) error
	refusal         error
}

// NewGuard returns a guard for data that is stored in the directory target.
func NewGuard(target, dataDir string) *Guard {
	return &Guard{target: target, dataDir: dataDir, statfs: unix.Statfs}
}

// Refusal returns the error of a write that failed for lack of space, or nil.
func (g *Guard) Refusal() error { return g.refusal }

// Write implements [io.Writer].
func (g *Guard) Write(b []byte) (int, error) {
	var target, data unix.Statfs_t
	if err := errors.Join(g.statfs(g.target, &target), g.statfs(g.dataDir, &data)); err != nil {
		return 0, fmt.Errorf("read the free disk space: %w", err)
	}
	// Btrfs subvolumes and ZFS datasets share their free space, but have IDs of their own.
	sharesSpace := target.Type == data.Type && (target.Blocks == data.Blocks || target.Bavail == data.Bavail)
	left, reserve := int64(data.Bavail)*data.Bsize-int64(len(b)), host.StorageLow(int64(data.Blocks)*data.Bsize)
	if sharesSpace && left < reserve {
		g.refusal = fmt.Errorf("it does not fit in %s, where %d MiB must stay free so that no pod is evicted: free disk space, and try again", g.target, reserve>>20)
		return 0, g.refusal
	}
	return len(b), nil
}
