package backupmaintenance

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/repolock"
	"github.com/troupe-sh/troupe/messages"
)

const (
	// lockTimeout is how long a running backup can hold up the maintenance of all other repositories.
	lockTimeout = time.Minute
	// runTimeout is less than the hour for which a waiting backup's ticket is valid.
	runTimeout = 50 * time.Minute
)

// call has a node maintain t. An error with the code Unavailable postpones the attempt.
func (m *maintainer) call(ctx context.Context, t target) (*messages.RepositoryMaintained, error) {
	repository, directoryNode, err := persistent.RepositoryOf(t.secret, t.record.Path)
	if err != nil {
		return nil, err
	}
	waiting, cancel := context.WithTimeout(ctx, lockTimeout)
	defer cancel()
	unlock, err := m.config.Locks.Lock(waiting, repository, t.lock)
	if err != nil {
		return nil, status.Error(codes.Unavailable, "a backup was running: leave time between the backups")
	}
	defer unlock()
	ctx, cancel = context.WithTimeout(ctx, runTimeout)
	defer cancel()
	node := m.chooseNode(t, directoryNode)
	response, err := m.config.Maintain(ctx, node, &messages.MaintainRepository{Repository: repository, Cluster: m.clusterID()})
	switch s := status.Convert(err); s.Code() {
	case codes.OK:
		return response, nil
	case codes.DeadlineExceeded:
		return nil, fmt.Errorf("node %s did not finish within %.0f minutes: check that the repository responds quickly", node, runTimeout.Minutes())
	case codes.Unimplemented:
		return nil, status.Errorf(codes.Unavailable, "node %s runs a release without maintenance: upgrade it", node)
	default:
		return nil, status.Errorf(s.Code(), "node %s: %s", node, s.Message())
	}
}

// chooseNode prefers the volume's node, which had enough memory for its backups. No other worker node gets the
// password, so the leader maintains a directory that is elsewhere.
func (m *maintainer) chooseNode(t target, directoryNode string) string {
	if directoryNode != "" && directoryNode != t.volumeNode {
		return m.node
	}
	if n := journal.MustGet[*corev1.Node](m.hub, "", t.volumeNode); n != nil && nodecondition.IsReady(n) {
		return n.Name
	}
	return m.node
}

func (m *maintainer) clusterID() string {
	system := journal.MustGet[*corev1.Namespace](m.hub, "", metav1.NamespaceSystem)
	if m.config.ClusterID == "" && system != nil {
		return string(system.UID)
	}
	return m.config.ClusterID
}

// disksFunc calls f with a client for a node's disk service.
type disksFunc = func(node string, f func(messages.DisksClient) error) error

// LockBackups returns disks with clients that hold a PVC's lock while they back it up.
func (c Config) LockBackups(hub *journal.Hub, disks disksFunc) disksFunc {
	return func(node string, f func(messages.DisksClient) error) error {
		return disks(node, func(client messages.DisksClient) error { return f(lockingClient{client, hub, c.Locks}) })
	}
}

type lockingClient struct {
	messages.DisksClient
	hub   *journal.Hub
	locks *repolock.Locks
}

// BackUpDisk implements [messages.DisksClient].
func (c lockingClient) BackUpDisk(ctx context.Context, m *messages.BackUpDisk, options ...grpc.CallOption) (*messages.Transfer, error) {
	pv := journal.MustGet[*corev1.PersistentVolume](c.hub, "", m.Volume)
	if pv == nil {
		return nil, status.Errorf(codes.NotFound, "volume %s has been deleted", m.Volume)
	}
	unlock, err := c.locks.Lock(ctx, m.To, persistent.ClaimOf(pv))
	if err != nil {
		return nil, status.FromContextError(err).Err()
	}
	defer unlock()
	return c.DisksClient.BackUpDisk(ctx, m, options...)
}
