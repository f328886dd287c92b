package persistentvolumes

import (
	"context"

	"google.golang.org/protobuf/types/known/emptypb"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// A thin disk with a size limit can lose unsynced writes on a full node. If nobody has asked for that, its space is
// reserved in place. The volume's later disks start thin as well, so that a restore or a move never fails for lack of
// space that the volume has not had. Nothing copies the data by itself, because that would stop the app.

// reserveSpace has the node reserve the current disk's space. The task is retried for as long as it fails.
func (v *volume) reserveSpace() []command.Change {
	class := journal.MustGet[*storagev1.StorageClass](v.hub, "", v.pv.Spec.StorageClassName)
	if !v.diskReachable() || volumepolicy.MayStayThin(v.claim, class) {
		return nil
	}
	if d, _ := v.measureDisk(); !d.GetThin() || d.GetUnlimited() {
		return nil
	}
	place := v.status.Place
	ensureTask(&v.tasks, reserving, place.Disk, func(ctx context.Context) (*emptypb.Empty, error) {
		return callNode(ctx, v.disks, place.Node, messages.DisksClient.ReserveDisk, &messages.Disk{Id: place.Disk})
	})
	return nil
}

// explainUnreserved returns nil unless [volume.reserveSpace] has failed.
func (v *volume) explainUnreserved() *messages.Reason {
	op := v.taskByKind[reserving]
	if op == nil || op.err == nil {
		return nil
	}
	r := why.Stuck(catalog.SpaceNotReserved, "is thin, so a full disk can lose its unsynced writes, and its %s cannot be reserved: %v", v.pv.Spec.Capacity.Storage().String(), phrase.Plain(op.err))
	if v.unlimited() {
		namespace, name := v.claim.Namespace, v.claim.Name
		why.Append(r, `; to make it a plain directory, stop its project with "down", and run "troupe -n %s volume export %s data.tar && troupe -n %s volume import %s data.tar --replace"`, namespace, name, namespace, name)
	} else {
		why.Append(r, `; free space on the node, or run "troupe compose up" with a smaller x-troupe.size, which prints the commands that convert it`)
	}
	why.Append(r, "; to accept the risk, set x-troupe.thin")
	return r
}
