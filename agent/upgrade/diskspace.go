package upgrade

import (
	"errors"
	"fmt"
	"io"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/runtime/host"
)

// spaceGuard is an archive that fails before unpacking it puts the node under disk pressure. It checks at
// each read, because the unpacked size is not known in advance, and pods write to the disk too.
type spaceGuard struct {
	archive         io.Reader
	target, dataDir string
	statfs          func(string, *unix.Statfs_t) error

	refusal error // for the client
}

func (g *spaceGuard) Read(to []byte) (int, error) {
	var target, data unix.Statfs_t
	if err := errors.Join(g.statfs(g.target, &target), g.statfs(g.dataDir, &data)); err != nil {
		return 0, fmt.Errorf("read the free disk space: %w", err)
	}
	// Btrfs subvolumes and ZFS datasets share their free space, but have IDs of their own.
	sharesSpace := target.Type == data.Type && (target.Blocks == data.Blocks || target.Bavail == data.Bavail)
	if reserve := host.StorageLow(int64(data.Blocks) * data.Bsize); sharesSpace && int64(data.Bavail)*data.Bsize < reserve {
		g.refusal = status.Errorf(codes.FailedPrecondition,
			"the release does not fit in %s, where %d MiB must stay free so that no pod is evicted: free disk space, and try again", g.target, reserve>>20)
		return 0, g.refusal
	}
	return g.archive.Read(to)
}
