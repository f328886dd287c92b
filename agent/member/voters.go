package member

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/members"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/quorum"
	"github.com/troupe-sh/troupe/messages"
)

// serverProbeTimeout is how long a worker node without a leader waits for a server's response.
const serverProbeTimeout = 2 * time.Second

// isDeparting implements raftlog.Options.Departing.
func (c *Cluster) isDeparting(raftID string) bool {
	return isDeparting(c.Hub(), c.removedServers.NodeOf(raftID), raftID)
}

// isDeparting reports whether a server has given up its vote, or its Node was deleted. name is the Node that the
// server has or had, and empty if it has had none yet.
func isDeparting(hub *journal.Hub, name, raftID string) bool {
	if name == "" || hub.Seq() == 0 { // hub is empty until OpenJournal has returned
		return false
	}
	node, err := journal.Get[*corev1.Node](hub, "", name)
	switch {
	case err != nil:
		return false
	case node == nil:
		return true
	}
	owner := node.Annotations[api.JournalAnnotation]
	nameReused := owner != "" && owner != raftID
	return nameReused || node.Annotations[quorum.NonVoterAnnotation] == "true"
}

// voterIDs returns the Raft IDs of the voters.
func (c *Cluster) voterIDs() (ids []string) {
	for _, s := range c.raft.Servers() {
		if s.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

var errNotServer = status.Error(codes.Unimplemented, "this node is not a server: run the command on a server")

// workerMembers lets a worker node show which servers are missing while it has no leader.
type workerMembers struct {
	messages.UnimplementedMembersServer
	c *Cluster
}

// ListMembers implements [messages.MembersServer].
func (w workerMembers) ListMembers(ctx context.Context, m *messages.ListMembers) (*messages.MemberList, error) {
	c := w.c
	if c.workerFeed.Status().Current {
		return nil, errNotServer
	}
	hub := c.Hub()
	nodes := c.serverNodes.list(hub)
	var servers []members.JournalServer
	for _, n := range nodes { // only servers know Raft's configuration, which the Nodes approximate
		id := n.Annotations[api.JournalAnnotation]
		servers = append(servers, members.JournalServer{ID: id, Voter: !isDeparting(hub, n.Name, id), LastContact: -1})
	}
	return members.New(members.Deps{
		Cluster: c.Name(), Hub: hub, Epoch: hub.Snapshot().Epoch,
		Servers:    func() []members.JournalServer { return servers },
		Responding: func() []string { return c.probeServers(ctx, nodes) },
		Removed:    c.removal.isConfirmed,
		Leads:      func() bool { return false },
		Leader:     func() (messages.MembersClient, error) { return nil, errors.New("no leader is known") },
	}).ListMembers(ctx, m)
}

// SaveSnapshot implements [messages.MembersServer].
func (workerMembers) SaveSnapshot(*messages.SaveSnapshot, grpc.ServerStreamingServer[messages.SnapshotPart]) error {
	return errNotServer
}

// RestoreSnapshot implements [messages.MembersServer].
func (workerMembers) RestoreSnapshot(grpc.ClientStreamingServer[messages.SnapshotPart, messages.SnapshotRestored]) error {
	return errNotServer
}

// probeServers returns the Raft IDs of the servers whose agents respond.
func (c *Cluster) probeServers(ctx context.Context, nodes []*corev1.Node) (ids []string) {
	ctx, cancel := context.WithTimeout(ctx, serverProbeTimeout)
	defer cancel()
	var mu sync.Mutex
	var probes sync.WaitGroup
	for _, n := range nodes {
		probes.Go(func() {
			if _, err := (Clocks{c}).Offset(ctx, n.Name); err == nil { // this request needs no leader
				mu.Lock()
				defer mu.Unlock()
				ids = append(ids, n.Annotations[api.JournalAnnotation])
			}
		})
	}
	probes.Wait()
	return ids
}
