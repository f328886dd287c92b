package sdk

import (
	"context"

	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/troupe-sh/troupe/messages"
)

// Disks are those of the agent's machine, which have the data of Troupe's own volumes.
func (c *Client) Disks(ctx context.Context) ([]*messages.Disk, error) {
	l, err := c.disks.ListDisks(ctx, &emptypb.Empty{})
	return l.GetDisks(), c.plain(ctx, err)
}

// Backups are those that the agent finds in a claim's repository, the oldest first.
func (c *Client) Backups(ctx context.Context, r *messages.Repository) ([]*messages.Backup, error) {
	l, err := c.disks.ListBackups(ctx, r)
	return l.GetBackups(), c.plain(ctx, err)
}
