// Package members implements the gRPC service of messages/members.proto: the list of nodes, and
// saving and restoring snapshots.
package members

import (
	"bufio"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// JournalServer is a Raft member, as seen by this server.
type JournalServer struct {
	ID          string
	Node        string // the name of the Node that it has or had; empty if unknown
	Voter       bool
	Leader      bool
	LastContact time.Duration // negative: never
	Lag         uint64        // entries that are not known to be on its disk

	CatchUpProgress string // empty unless it is catching up
}

// Deps holds the dependencies of a Server.
type Deps struct {
	Cluster string // the cluster's name; empty on a single node, which serves only snapshots
	Hub     *journal.Hub
	Epoch   func() journal.Epoch
	Servers func() []JournalServer
	// Responding returns the IDs of the servers that respond now, including this one.
	Responding func() []string
	// Removed reports whether this node is known to have been removed from the cluster; nil: it never is.
	Removed func() bool
	// Leads reports whether this server is the leader. Only the leader knows the other servers' lag.
	Leads func() bool
	// Leader returns a client for the leader, and LeaderName its node name.
	Leader     func() (messages.MembersClient, error)
	LeaderName func() string
	// Verify returns once Hub shows all that was written before the call.
	Verify func(context.Context) error
	// Save writes a snapshot of this server's state. Restore, on the leader, replaces the state and returns the number
	// of objects. keys is the content of the key file that encrypts the snapshot's Secrets, if the client sent it.
	Save    func(io.Writer) error
	Restore func(ctx context.Context, r io.Reader, keys []byte) (objects int, warnings []string, err error)
}

// Server implements [messages.MembersServer].
type Server struct {
	messages.UnimplementedMembersServer
	deps Deps
}

// New returns a Server.
func New(d Deps) *Server { return &Server{deps: d} }

// leaderWait is how long to wait for the leader before responding from local state.
const leaderWait = 2 * time.Second

// ListMembers implements [messages.MembersServer].
func (s *Server) ListMembers(ctx context.Context, m *messages.ListMembers) (*messages.MemberList, error) {
	if s.deps.Cluster == "" {
		return nil, status.Error(codes.Unimplemented, "this is a single-node cluster, which has no member list")
	}
	if !s.deps.Leads() {
		if leader, err := s.deps.Leader(); err == nil {
			ctx, cancel := context.WithTimeout(ctx, leaderWait)
			defer cancel()
			if l, err := leader.ListMembers(ctx, m); err == nil {
				return l, nil
			}
		}
	}
	list, err := s.list()
	if err == nil && list.Leader == "" && s.deps.Removed != nil && s.deps.Removed() { // the cluster may well have a leader
		return nil, status.Error(codes.FailedPrecondition, `this node was removed from its cluster: run the command on a member, or "troupe doctor" here for the next steps`)
	}
	return list, err
}

// list builds the member list from this server's Nodes and its view of the journal, the Raft datastore. A server's
// Node has its Raft ID in [api.JournalAnnotation].
func (s *Server) list() (*messages.MemberList, error) {
	epoch := s.deps.Epoch()
	result := &messages.MemberList{Cluster: s.deps.Cluster, Incarnation: epoch.Incarnation, Term: epoch.Term}
	servers := map[string]JournalServer{}
	hasLeader := false
	for _, server := range s.deps.Servers() {
		servers[server.ID] = server
		hasLeader = hasLeader || server.Leader
	}
	var responding []string
	if !hasLeader { // only a leader updates the conditions of a node that has failed
		responding = s.deps.Responding()
	}
	leads := s.deps.Leads()
	nodes, err := journal.List[*corev1.Node](s.deps.Hub, "")
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	for _, n := range nodes {
		responds := slices.Contains(responding, n.Annotations[api.JournalAnnotation])
		member := &messages.Member{
			Node: n.Name, Roles: []string{"node"}, Address: api.AddressOf(n), State: nodeStatus(n, hasLeader, responds), Version: n.Status.NodeInfo.KubeletVersion,
		}
		if witness.Is(n) {
			member.Roles = []string{"witness"}
		}
		if server, ok := servers[n.Annotations[api.JournalAnnotation]]; ok {
			delete(servers, server.ID)
			member.Roles = append([]string{"server"}, member.Roles...)
			member.CatchingUp = server.CatchUpProgress
			member.Journal = "follower"
			if server.Voter {
				member.Journal = "voter"
			}
			if server.Leader {
				result.Leader = n.Name
			}
			if leads || server.LastContact == 0 { // LastContact is 0 for this server
				member.Lag = &server.Lag
			}
			if server.LastContact >= 0 {
				member.LastContact = durationpb.New(server.LastContact)
			}
		}
		result.Members = append(result.Members, member)
	}
	addVotersWithoutNode(result, servers, responding)
	return result, nil
}

// addVotersWithoutNode lists the servers whose Node is deleted, for as long as they count towards the quorum.
func addVotersWithoutNode(list *messages.MemberList, servers map[string]JournalServer, responding []string) {
	for _, server := range servers {
		if !server.Voter || server.Node == "" {
			continue
		}
		member := &messages.Member{Node: server.Node, Roles: []string{"server"}, State: "Unknown", Journal: "voter"}
		if slices.Contains(responding, server.ID) {
			member.State = "NotReady"
		}
		if server.Leader {
			list.Leader = server.Node
		}
		list.Members = append(list.Members, member)
	}
	slices.SortStableFunc(list.Members, func(a, b *messages.Member) int { return strings.Compare(a.Node, b.Node) })
}

// SaveSnapshot implements [messages.MembersServer].
func (s *Server) SaveSnapshot(_ *messages.SaveSnapshot, stream grpc.ServerStreamingServer[messages.SnapshotPart]) error {
	if err := s.deps.Verify(stream.Context()); err != nil {
		return status.Errorf(codes.Unavailable, "save snapshot: %v: run the command on a server that can reach the leader", err)
	}
	w := bufio.NewWriterSize(snapshotWriter{stream}, partSize)
	if err := s.deps.Save(w); err != nil {
		return status.Errorf(codes.Internal, "save snapshot: %v", err)
	}
	return w.Flush()
}

const partSize = 256 << 10

// snapshotWriter writes a snapshot to a gRPC stream.
type snapshotWriter struct {
	stream grpc.ServerStreamingServer[messages.SnapshotPart]
}

// Write implements [io.Writer].
func (p snapshotWriter) Write(b []byte) (int, error) {
	for part := range slices.Chunk(b, partSize) {
		if err := p.stream.Send(&messages.SnapshotPart{Data: slices.Clone(part)}); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// RestoreSnapshot implements [messages.MembersServer].
func (s *Server) RestoreSnapshot(stream grpc.ClientStreamingServer[messages.SnapshotPart, messages.SnapshotRestored]) error {
	switch {
	case s.deps.Leads():
	case s.deps.Cluster == "":
		return status.Error(codes.Unavailable, "restore snapshot: the agent is not ready yet: try again in a few seconds")
	default:
		return status.Errorf(codes.FailedPrecondition, "restore snapshot: this server is not the leader: run the command on node %s", s.deps.LeaderName())
	}
	first, err := stream.Recv()
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	objects, warnings, err := s.deps.Restore(stream.Context(), &snapshotReader{stream: stream, rest: first.GetData()}, first.GetSealKeys())
	if err != nil {
		return status.Errorf(codes.InvalidArgument, "restore snapshot: %v", err)
	}
	restored := s.deps.Hub.Snapshot()
	return stream.SendAndClose(&messages.SnapshotRestored{Incarnation: restored.Incarnation(), Sequence: restored.Seq(), Objects: uint64(objects), Warnings: warnings})
}

// snapshotReader reads a snapshot from a gRPC stream.
type snapshotReader struct {
	stream grpc.ClientStreamingServer[messages.SnapshotPart, messages.SnapshotRestored]
	rest   []byte
}

// Read implements [io.Reader].
func (p *snapshotReader) Read(b []byte) (int, error) {
	for len(p.rest) == 0 {
		part, err := p.stream.Recv()
		if err != nil {
			return 0, err // io.EOF at the end
		}
		p.rest = part.GetData()
	}
	n := copy(b, p.rest)
	p.rest = p.rest[n:]
	return n, nil
}

// nodeStatus returns a node's status as kubectl prints it. Without a leader the Ready condition is outdated, so a
// node is Unknown unless it is a server that responds.
func nodeStatus(n *corev1.Node, hasLeader, responds bool) string {
	words := []string{"Unknown"}
	switch ready := nodecondition.Ready(n).Status; {
	case ready == corev1.ConditionTrue && (hasLeader || responds):
		words[0] = "Ready"
	case ready == "" && responds: // a worker node does not receive the conditions of other nodes
		words[0] = "Reachable"
	case ready == corev1.ConditionFalse && hasLeader, responds:
		words[0] = "NotReady"
	}
	if n.Spec.Unschedulable {
		words = append(words, "SchedulingDisabled")
	}
	return strings.Join(words, ",")
}
