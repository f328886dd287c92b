package reasons

import (
	"context"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// Explain returns the reasons of several objects, in the order of keys, with the level of detail
// of [Server.ListReasons]. The user of ctx must be able to read all of the objects.
func (s *Server) Explain(ctx context.Context, keys []api.Key) ([]*messages.Reason, error) {
	ctx, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()
	q := s.newInquiry(ctx)
	defer q.close()
	end, err := q.viewer.BeginCall()
	if err != nil {
		return nil, err
	}
	defer end()
	for _, key := range keys {
		if err := q.viewer.Require(key); err != nil {
			return nil, err
		}
	}
	q.forList = true
	return q.explainAll(ctx, keys)
}

// explainAll calls [inquiry.explain] for each key, a few concurrently.
func (q *inquiry) explainAll(ctx context.Context, keys []api.Key) ([]*messages.Reason, error) {
	all := make([]*messages.Reason, len(keys))
	var group errgroup.Group
	group.SetLimit(maxConcurrentExplains)
	for i, key := range keys {
		group.Go(func() (err error) {
			defer func() { // a server recovers only the goroutine of its handler
				if p := recover(); p != nil {
					err = status.Errorf(codes.Internal, "internal error while explaining %s", key)
					if q.viewer.Unrestricted() {
						err = status.Errorf(codes.Internal, "internal error while explaining %s: %v", key, p)
					}
				}
			}()
			all[i] = q.explain(ctx, key)
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return all, nil
}
