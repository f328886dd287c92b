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

// answerWait is how long an answer may take before it counts as lost, and the
// command is asked again under its ID.
const answerWait = 10 * time.Second

// Asker asks an actor for clients' requests, which are no actors: the registry
// where this machine leads, else the link to the leader's.
type Asker struct {
	System *actor.ActorSystem
	To     func() *actor.PID
}

// Commit is [Config.Commit].
func (a Asker) Commit(ctx context.Context, c *command.Commit) (*command.Committed, error) {
	answer, err := a.ask(ctx, c)
	switch {
	case errors.Is(err, actor.ErrDeadLetter):
		return nil, noLeader()
	case err != nil:
		return nil, fmt.Errorf("%w: %w", journal.ErrUnknownOutcome, err)
	}
	return answer.(*command.Committed), nil
}

// ReadIndex returns the sequence that a read of the present must have reached,
// as the leader says. The actor must be a link.
func (a Asker) ReadIndex(ctx context.Context) (uint64, error) {
	answer, err := a.ask(ctx, command.ReadIndex{})
	if err != nil {
		return 0, noLeader()
	}
	read := answer.(command.IndexRead)
	return read.Sequence, read.Err
}

func (a Asker) ask(ctx context.Context, m any) (any, error) {
	wait := answerWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline))
	}
	return a.System.Root.RequestFuture(a.To(), m, wait).Result()
}

func noLeader() error { return apierrors.NewServiceUnavailable("the cluster has no leader; try again") }
