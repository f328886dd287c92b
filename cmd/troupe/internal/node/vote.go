//go:build linux

package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/messages"
)

// voteWait bounds how long a server that has joined may be without a vote.
const voteWait = 30 * time.Second

// waitVote returns when a machine that has joined counts: one without the server
// role at once, a server when it has a vote. Before that, the cluster survives the
// loss of no more machines than without it. It has joined all the same, so that no
// vote in time is a warning.
func waitVote(ctx context.Context, a *connection.Agent, warnings io.Writer) error {
	c, err := a.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	v, err := c.Version(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, voteWait)
	defer cancel()
	for {
		l, err := c.Members(ctx)
		if errors.Is(err, errors.ErrUnsupported) {
			return nil // it is no server
		}
		if err == nil && slices.ContainsFunc(l.GetMembers(), func(m *messages.Member) bool { return m.GetNode() == v.GetNode() && m.GetJournal() == "voter" }) {
			return nil
		}
		select {
		case <-ctx.Done():
			fmt.Fprintf(warnings, "Warning: node %s is Ready, but is not a voting member of the control plane after %s, so it adds no fault tolerance yet; \"troupe members\" shows its status and replication lag\n", v.GetNode(), voteWait)
			return nil
		case <-time.After(pollInterval):
		}
	}
}
