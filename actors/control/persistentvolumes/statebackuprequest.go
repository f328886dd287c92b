package persistentvolumes

import (
	"cmp"
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/messages/volumedata"
)

// Take backs up the cluster state from node, the leader, whether or not c has a schedule. Unlike a volume's request,
// this one is not stored: it would be part of its own snapshot, and run again after a restore.
func (c StateBackups) Take(ctx context.Context, hub *journal.Hub, disks Disks, node string, m *volumedata.StateBackupRequest) (*volumedata.StateBackupResult, error) {
	if c.NoRepository && m.Repository == "" {
		return nil, errors.New(`snapshots.repository is "none" in the leader's configuration: name a repository with --to`)
	}
	forVolumes := c.DefaultRepository(hub)
	c.Repository = cmp.Or(m.Repository, c.Repository)
	b := &stateBackup{hub: hub, node: node, config: c, disks: disks}
	secret := b.repository()
	if secret == nil {
		return nil, persistent.NoRepository(cmp.Or(c.Repository, persistent.DefaultRepository))
	}
	result := &volumedata.StateBackupResult{Node: node, Repository: persistent.RepositoryName(secret), DefaultRepository: forVolumes}
	if err := checkWritable(result.Repository, secret); err != nil {
		return nil, err
	}
	if m.DryRun {
		return result, nil
	}
	cluster := journal.MustGet[*corev1.Namespace](hub, "", metav1.NamespaceSystem) // it exists, because it holds secret
	done, err := b.write(ctx, result.Repository, &messages.BackUpState{ClusterUid: string(cluster.UID), ClusterBackup: &messages.ClusterBackup{Keep: m.Keep}})
	if err != nil {
		return nil, err
	}
	result.Backup, result.ImagesError = done.Backup, done.ImagesError
	return result, nil
}
