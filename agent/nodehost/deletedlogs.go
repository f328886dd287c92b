package nodehost

import (
	"context"
	"log/slog"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/runtime/deletedlogs"
	"github.com/troupe-sh/troupe/runtime/host"
)

// reclaimingHost applies the archive's limits before free space is measured, so that the archive
// never causes an eviction.
type reclaimingHost struct {
	*host.Host
	archive *deletedlogs.Archive
}

// Facts implements the node actors' Host.
func (h reclaimingHost) Facts(ctx context.Context) (host.Facts, error) {
	h.archive.Expire()
	return h.Host.Facts(ctx)
}

// archivingDisk moves a pod's logs to the archive before the pod's files are removed.
type archivingDisk struct {
	actors.Disk
	archive *deletedlogs.Archive
	log     *slog.Logger
}

// Remove implements [actors.Disk]. A failure to keep the logs does not hold up the pod's deletion.
func (d archivingDisk) Remove(ctx context.Context, uid types.UID) error {
	if err := d.archive.Keep(string(uid)); err != nil {
		d.log.Warn("cannot keep the logs of a deleted pod", slog.String("pod", string(uid)), slog.Any("error", err))
	}
	return d.Disk.Remove(ctx, uid)
}
