package persistentvolumes

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// A repository stores backups in an S3 bucket or in a directory on one node. A Secret in kube-system defines
// it.

func repositoriesIn(hub *journal.Hub) persistent.Repositories {
	return func(name string) *corev1.Secret {
		return journal.MustGet[*corev1.Secret](hub, metav1.NamespaceSystem, persistent.RepositoryPrefix+name)
	}
}

// openRepository returns how node reaches the backups at path, NAMESPACE/NAME, in the named repository.
func openRepository(ctx context.Context, hub *journal.Hub, disks Disks, name, path, node string) (*messages.Repository, error) {
	return repositoryAccess{repository: name, path: path, node: node}.open(ctx, hub, disks)
}

// repositoryAccess holds the arguments of [openRepository], and the purpose of the access.
type repositoryAccess struct {
	repository, path, node string
	automatic              bool // as in [messages.RepositoryRoot]
}

func (a repositoryAccess) open(ctx context.Context, hub *journal.Hub, disks Disks) (*messages.Repository, error) {
	secret := repositoriesIn(hub)(a.repository)
	if secret == nil {
		return nil, persistent.NoRepository(a.repository)
	}
	r, host, err := persistent.RepositoryOf(secret, a.path)
	if err != nil {
		return nil, err
	}
	r.Root.Automatic = a.automatic
	// If an initialized location turns out to be empty, as when its disk is not mounted, the node reports an error
	// instead of creating a new repository there.
	r.Root.Initialized = r.Root.Initialized || holdsBackups(hub, persistent.LocationOf(secret))
	if host == "" || host == a.node {
		return r, nil
	}
	if err := checkNodesAvailable(hub, host); err != nil {
		return nil, err
	}
	// The directory is on another node, which must issue a ticket that grants node access to it.
	ticket, err := callNode(ctx, disks, host, messages.DisksClient.CreateTicket, &messages.CreateTicket{
		Holder: a.node, To: &messages.CreateTicket_Folder{Folder: r.GetFolder()}, Root: r.Root,
	})
	r.Place = &messages.Repository_Ticket{Ticket: ticket}
	return r, err
}

// holdsBackups reports whether a volume or a host path was backed up to a location. It covers repositories that
// were never verified, because a manifest or an earlier release created their Secret.
func holdsBackups(hub *journal.Hub, location string) bool {
	statuses := builtInVolumeStatuses(hub)
	for _, r := range volumepolicy.HostRecordsIn(journal.MustList[*corev1.PersistentVolume](hub, "")) {
		statuses = append(statuses, r.Status)
	}
	return slices.ContainsFunc(statuses, func(s persistent.Status) bool {
		return slices.ContainsFunc(s.LastBackups(repositoriesIn(hub)), func(b persistent.BackupRecord) bool { return b.Location == location })
	})
}

// builtInVolumeStatuses returns the statuses of all of Troupe's own volumes.
func builtInVolumeStatuses(hub *journal.Hub) (all []persistent.Status) {
	for _, v := range journal.MustList[*corev1.PersistentVolume](hub, "") {
		if persistent.Ours(v) {
			s, _ := persistent.StatusOf(v) // the volume's actor reports the error
			all = append(all, s)
		}
	}
	return all
}
