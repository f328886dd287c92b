package persistentvolumes

import (
	"cmp"
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
)

// A volume's size comes from its data. The recorded capacity is too small after the restore of a state snapshot
// that predates an expansion.

// measureDisk queries the current disk, once. The result is nil until its node has responded.
func (v *volume) measureDisk() (*messages.Disk, *task) {
	place := v.status.Place
	return ensureTask(&v.tasks, measuring, place.Disk, func(ctx context.Context) (*messages.Disk, error) {
		d, err := v.getDisk(ctx, place)
		return cmp.Or(d, &messages.Disk{}), err // findDisk reports a missing disk
	})
}

// recordDiskSize raises the capacity, which new disks and copies get, to the size of the current disk.
func (v *volume) recordDiskSize() []command.Change {
	if !v.diskReachable() {
		return nil
	}
	d, _ := v.measureDisk()
	if d.GetSize() <= persistent.DiskSize(v.pv.Spec.Capacity.Storage().Value()) {
		return nil
	}
	updated := v.pv.DeepCopy()
	updated.Spec.Capacity[corev1.ResourceStorage] = *resource.NewQuantity(d.Size, resource.BinarySI)
	return []command.Change{command.Replace(v.pv, updated)}
}

// growForBackup expands the new disk of a restore to the size that the PVC had at the backup. A backup of another
// PVC, or from before the volume was created, changes nothing: restoring one is how users shrink a volume.
func (v *volume) growForBackup(ctx context.Context, job persistent.Job, from *messages.Repository) error {
	if job.Of != "" && job.Of != persistent.ClaimOf(v.pv) {
		return nil
	}
	list, err := callNode(ctx, v.disks, job.Next.Node, messages.DisksClient.ListBackups, from)
	for _, b := range list.GetBackups() {
		if b.Id == job.Backup && b.Moment.AsTime().After(v.pv.CreationTimestamp.Time) {
			_, err = callNode(ctx, v.disks, job.Next.Node, messages.DisksClient.GrowDisk, &messages.Disk{Id: job.Next.Disk, Size: b.Size})
		}
	}
	return err
}
