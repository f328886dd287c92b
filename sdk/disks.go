package sdk

import (
	"context"
	"errors"
	"io"

	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/troupe-sh/troupe/messages"
)

// Disks lists the disks on the agent's node. A disk holds the data of one volume of
// Troupe's built-in storage.
func (c *Client) Disks(ctx context.Context) ([]*messages.Disk, error) {
	l, err := c.disks.ListDisks(ctx, &emptypb.Empty{})
	return l.GetDisks(), c.translateError(ctx, err)
}

// Transfers returns the progress of the backups and restores that run on the agent's node.
func (c *Client) Transfers(ctx context.Context) ([]*messages.TransferProgress, error) {
	l, err := c.disks.ListDisks(ctx, &emptypb.Empty{})
	return l.GetTransfers(), c.translateError(ctx, err)
}

// Backups lists the backups in the repository of a PersistentVolumeClaim, oldest first.
func (c *Client) Backups(ctx context.Context, r *messages.Repository) ([]*messages.Backup, error) {
	l, err := c.disks.ListBackups(ctx, r)
	return l.GetBackups(), c.translateError(ctx, err)
}

// VerifyRepository checks the location and the key of a backup repository from the
// agent's node. It initializes a location that is empty.
func (c *Client) VerifyRepository(ctx context.Context, m *messages.VerifyRepository) (*messages.RepositoryVerified, error) {
	v, err := c.disks.VerifyRepository(ctx, m)
	return v, c.translateError(ctx, err)
}

// FetchState writes the snapshot in a backup of the cluster state to w. It returns the
// encryption keys to pass to [Client.RestoreSealedSnapshot].
func (c *Client) FetchState(ctx context.Context, from *messages.Repository, backup string, w io.Writer) (sealKeys []byte, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	parts, err := c.disks.FetchState(ctx, &messages.FetchState{From: from, Backup: backup})
	for err == nil {
		var part *messages.SnapshotPart
		if part, err = parts.Recv(); err == nil {
			sealKeys = append(sealKeys, part.GetSealKeys()...)
			if _, err := w.Write(part.GetData()); err != nil {
				return nil, err
			}
		}
	}
	if errors.Is(err, io.EOF) {
		return sealKeys, nil
	}
	return nil, c.translateError(ctx, err)
}

// RestoreImages adds the cluster images in a backup to the cluster, and returns their names.
// The field Images of a state backup has the backup's ID.
func (c *Client) RestoreImages(ctx context.Context, m *messages.RestoreImages) ([]string, error) {
	restored, err := c.disks.RestoreImages(ctx, m)
	return restored.GetNames(), c.translateError(ctx, err)
}

// InspectHostPath reports whether the agent's node has a host path's files. The user must be a cluster administrator.
func (c *Client) InspectHostPath(ctx context.Context, m *messages.InspectHostPath) (*messages.HostPathInspected, error) {
	found, err := c.disks.InspectHostPath(ctx, m)
	return found, c.translateError(ctx, err)
}
