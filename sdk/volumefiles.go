package sdk

import (
	"context"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/messages/volumedata"
)

// MeasureVolumeFiles returns the largest entries of a directory in a PersistentVolumeClaim. dir is relative to the
// volume's root. The user must be able to get the PVC, and to create pods in its namespace.
func (c *Client) MeasureVolumeFiles(ctx context.Context, namespace, claim, dir string) (*volumedata.FileUsageList, error) {
	list, err := volumedata.NewVolumeFilesClient(c.conn).MeasureVolumeFiles(ctx, volumePath(namespace, claim, dir))
	return list, c.translateError(ctx, err)
}

// RemoveVolumeFiles permanently deletes a file or directory from a PersistentVolumeClaim. path is relative to the
// volume's root, and its last element can contain the wildcard *. The user must be able to get and update the PVC,
// and to create pods in its namespace.
func (c *Client) RemoveVolumeFiles(ctx context.Context, namespace, claim, path string) error {
	_, err := volumedata.NewVolumeFilesClient(c.conn).RemoveVolumeFiles(ctx, volumePath(namespace, claim, path))
	return c.translateError(ctx, err)
}

func volumePath(namespace, claim, path string) *volumedata.VolumePath {
	return &volumedata.VolumePath{Claim: &volumedata.ClaimName{Namespace: namespace, Name: claim}, Path: []byte(path)}
}

// RemoveDisk permanently deletes one of the disks that [Client.Disks] has returned. The caller must have checked that
// no PersistentVolume refers to it. The disk stays if a pod uses it, or has first used it since it was listed.
func (c *Client) RemoveDisk(ctx context.Context, disk *messages.Disk) error {
	_, err := c.disks.RemoveDisk(ctx, &messages.Disk{Id: disk.Id, Live: disk.Live})
	return c.translateError(ctx, err)
}
