package sdk

import (
	"context"
	"errors"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
)

// The files of a Compose project on its node are backed up and restored by the calls for PVCs. The claimRef of the
// PersistentVolume that records them has the name to use.

// hostPathRecord is [Client.volumeOf] for a host path.
func (c *Client) hostPathRecord(ctx context.Context, namespace, name string) (managedVolume, error) {
	for pv, err := range pvClient(c).All(ctx, metav1.ListOptions{}) {
		if err != nil {
			return managedVolume{}, err
		}
		if persistent.HostPathOf(pv) != nil && persistent.ClaimOf(pv) == namespace+"/"+name && pv.DeletionTimestamp == nil {
			status, err := persistent.StatusOf(pv)
			return managedVolume{pv, status}, err
		}
	}
	return managedVolume{}, classifiedf(ErrNotFound, "no project in namespace %s has the host path %s: run \"troupe compose up\" on its node", namespace, name)
}

// checkLeaderHandlesHostPaths fails if the leader would ignore a request for a host path.
func (c *Client) checkLeaderHandlesHostPaths(ctx context.Context) error {
	members, _ := c.Members(ctx) // a single node has no member list
	_, err := c.On(members.GetLeader()).InspectHostPath(ctx, &messages.InspectHostPath{})
	if errors.Is(err, errors.ErrUnsupported) {
		return classifiedf(errors.ErrUnsupported, "the leader's version of Troupe cannot back up or restore host paths: upgrade the servers")
	}
	return nil
}

func (c *Client) restoreHostPath(ctx context.Context, namespace, name string, request persistent.Request) (*VolumeResult, error) {
	record, err := c.hostPathRecord(ctx, namespace, name)
	if err != nil {
		return nil, err
	}
	return c.runVolumeRequest(ctx, record.PersistentVolume, request)
}
