package serving

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/member"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/disk/passwords"
)

// BackupPasswords returns what the leader needs to give nodes the passwords of backups.
func BackupPasswords(s *settings.Settings, a *agent.Agent, cluster *member.Cluster) passwords.Leader {
	return passwords.Leader{
		Node: s.Name, Disks: DiskClients(s, cluster),
		Repositories: func(name string) *corev1.Secret {
			return journal.MustGet[*corev1.Secret](a.Replica(), metav1.NamespaceSystem, persistent.RepositoryPrefix+name)
		},
		IsUpgraded: func(ctx context.Context, access passwords.Access) (bool, error) {
			changes, err := features.Enable(a.Replica(), features.BackupPasswords)
			if len(changes) > 0 && access == passwords.Write {
				err = a.EnableFeature(ctx, features.BackupPasswords)
			}
			if _, isUnsupported := errors.AsType[*features.UnsupportedError](err); isUnsupported {
				return false, nil
			}
			return err == nil, err
		},
	}
}
