package ctrd

import (
	"context"
	"errors"
	"fmt"

	"github.com/troupe-sh/troupe/runtime/host"
)

// reserve returns the bytes that a transfer must leave free on a disk of that size.
type reserve func(diskSize int64) int64

// minimalReserve applies to transfers that an administrator, a backup or a pod waits for.
func minimalReserve(int64) int64 { return diskReserve }

// pressureReserve keeps a transfer from causing disk pressure, which evicts pods. By default, image garbage collection
// starts before the disk gets that full.
func pressureReserve(diskSize int64) int64 { return max(diskReserve, host.StorageLow(diskSize)) }

var errDiskReserve = errors.New(`an administrator must free disk space, for example with "troupe image rm"`)

// diskGuard returns an error that wraps errDiskReserve unless the images' disk can take that many more bytes. Call it
// throughout a transfer, because concurrent transfers use the same free space.
type diskGuard func(bytes int64) error

func (r *Runtime) newDiskGuard(ctx context.Context, keep reserve) (diskGuard, error) {
	root, err := r.images.root(ctx)
	if err != nil {
		return nil, fmt.Errorf("find containerd's image directory: %w", err)
	}
	return func(bytes int64) error {
		disk, err := diskOf(root)
		if err != nil {
			return err
		}
		if reserved := keep(disk.Size); bytes > disk.Free-reserved {
			return fmt.Errorf("the image does not fit on node %s, which must keep %d MiB of its disk free: %w", r.config.Node, reserved>>20, errDiskReserve)
		}
		return nil
	}, nil
}
