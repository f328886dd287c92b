package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

const (
	acceptTimeout = time.Minute
	acceptPoll    = 100 * time.Millisecond
)

// awaitMembers returns the members once the cluster accepts other nodes. A single node
// restarts its agent for that after it has created its first token.
func awaitMembers(ctx context.Context, c *sdk.Client) (*messages.MemberList, error) {
	ctx, cancel := context.WithTimeout(ctx, acceptTimeout)
	defer cancel()
	for {
		l, err := c.Members(ctx)
		if err == nil && countServers(l) > 0 {
			return l, nil
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("the token was created, but the cluster does not accept other nodes after %s: see the agent's log", acceptTimeout)
		case <-time.After(acceptPoll):
		}
	}
}
