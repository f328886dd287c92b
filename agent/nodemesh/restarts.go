package nodemesh

import (
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/restarts"
)

// checkNoOtherRestarts refuses a change of the mesh while another operation restarts agents. As for an
// eviction that a PodDisruptionBudget refuses, the client gets TooManyRequests and can retry.
func checkNoOtherRestarts(state *journal.State) error {
	if err := restarts.Read(state).Conflict(restarts.WireGuard); err != nil {
		return status.Error(codes.ResourceExhausted, err.Error())
	}
	return nil
}

// restartBlocked reports whether this node's restart must wait for another operation, or for a server that is
// down. A node that has lost the leader does not wait: its replica is stale, and it may need the new address.
func (s *syncer) restartBlocked() bool {
	isCurrent := s.InContact() || time.Since(s.lastContact) < turnTimeout
	return isCurrent && restarts.Read(s.Hub.Snapshot()).Blocker(restarts.WireGuard, s.node) != nil
}
