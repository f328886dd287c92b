package join

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// enableFeature records in the cluster state that f, a feature that every node's release must support, is
// in use. It returns FailedPrecondition with the nodes that are too old. It checks the nodes even if f is
// already enabled, because an old node would, for example, accept a revoked credential.
func (s *Server) enableFeature(ctx context.Context, f features.Feature, author command.Author) error {
	err := s.retryOnConflict(ctx, func(replica *journal.State) error {
		if err := features.Check(replica, f); err != nil {
			return err
		}
		changes, err := features.Enable(replica, f)
		if len(changes) > 0 { // Enable returns at most one
			_, err = s.commitChange(ctx, author, changes[0])
		}
		return err
	})
	if _, unsupported := errors.AsType[*features.UnsupportedError](err); unsupported {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	return err
}
