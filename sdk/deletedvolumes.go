package sdk

import (
	"context"

	"github.com/troupe-sh/troupe/messages/volumedata"
)

// KeptData returns the kept data of a namespace's deleted and replaced volumes, newest first. An empty namespace means
// all. The user must be able to list the PVCs. Only an administrator gets the data of an earlier namespace of that name.
func (c *Client) KeptData(ctx context.Context, namespace string) ([]*volumedata.KeptData, error) {
	list, err := volumedata.NewDeletedVolumesClient(c.conn).ListKeptData(ctx, &volumedata.KeptDataQuery{Namespace: namespace})
	return list.GetItems(), c.translateError(ctx, err)
}

// UndeleteOptions are the options of [Client.UndeleteClaim].
type UndeleteOptions struct {
	// Volume is the PersistentVolume of an item of [Client.KeptData]. If it is empty, the PVC keeps its data.
	Volume string
	// CreateOnly makes the call fail if the PVC exists.
	CreateOnly bool
}

// UndeleteClaim gives a PersistentVolumeClaim kept data of its namespace, and calls off its pending deletion. A missing
// PVC is created. The pods of an existing one are re-created, and its present data is kept in turn. The user must be
// able to get, create and update the PVC, and to create pods in its namespace.
func (c *Client) UndeleteClaim(ctx context.Context, namespace, claim string, o UndeleteOptions) (*volumedata.ClaimUndeleted, error) {
	request := &volumedata.Undeletion{Claim: &volumedata.ClaimName{Namespace: namespace, Name: claim}, Volume: o.Volume, CreateOnly: o.CreateOnly}
	result, err := volumedata.NewDeletedVolumesClient(c.conn).UndeleteClaim(ctx, request)
	return result, c.translateError(ctx, err)
}
