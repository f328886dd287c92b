package storage

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// responseTimeout is how long to wait for a response before a command is retried with the same ID.
const responseTimeout = 10 * time.Second

// Asker sends requests to an actor on behalf of API handlers, which are not actors. On the leader, To returns the
// registry actor, which orders all writes. Elsewhere it returns the link actor, which forwards to the leader.
type Asker struct {
	System *actor.ActorSystem
	To     func() *actor.PID
}

// Commit implements [Config.Commit].
func (a Asker) Commit(ctx context.Context, c *command.Commit) (*command.Committed, error) {
	answer, err := a.request(ctx, c)
	switch {
	case errors.Is(err, actor.ErrDeadLetter):
		return nil, noLeader()
	case err != nil:
		return nil, fmt.Errorf("%w: %w", journal.ErrUnknownOutcome, err)
	}
	return answer.(*command.Committed), nil
}

// ReadIndex asks the leader for the sequence number that a linearizable read must wait for. The actor must be
// a link.
func (a Asker) ReadIndex(ctx context.Context) (uint64, error) {
	answer, err := a.request(ctx, command.ReadIndex{})
	if err != nil {
		return 0, noLeader()
	}
	read := answer.(command.IndexRead)
	return read.Sequence, read.Err
}

func (a Asker) request(ctx context.Context, m any) (any, error) {
	wait := responseTimeout
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline))
	}
	return a.System.Root.RequestFuture(a.To(), m, wait).Result()
}

func noLeader() error {
	return apierrors.NewServiceUnavailable(`the cluster has no leader; try again, or run "troupe members" to see which servers are missing`)
}
