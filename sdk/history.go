package sdk

import (
	"context"

	"github.com/troupe-sh/troupe/messages"
)

// Changes returns the change history of one or more objects, newest first. Each entry
// has the time, the author and the changed fields. The history includes deleted
// objects.
//
//	list, err := client.Changes(ctx, &messages.ListChanges{
//		Key: &messages.ObjectKey{Resource: "deployments.apps", Namespace: "default", Name: "web"},
//	})
func (c *Client) Changes(ctx context.Context, m *messages.ListChanges) (*messages.ChangeList, error) {
	l, err := messages.NewHistoryClient(c.conn).ListChanges(ctx, m)
	return l, c.translateError(ctx, err)
}
