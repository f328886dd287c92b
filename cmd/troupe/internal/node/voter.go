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

// voterTimeout limits the wait for a new server to become a Raft voter.
const voterTimeout = 30 * time.Second

// waitForVoter waits until a server that has joined is a Raft voter, because until then it adds no fault
// tolerance. It returns immediately on a worker. The join has succeeded, so a timeout is only a warning.
func waitForVoter(ctx context.Context, a *connection.Agent, warnings io.Writer) error {
	c, err := a.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	v, err := c.Version(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, voterTimeout)
	defer cancel()
	for {
		l, err := c.Members(ctx)
		if errors.Is(err, errors.ErrUnsupported) {
			return nil // a worker node
		}
		if err == nil && slices.ContainsFunc(l.GetMembers(), func(m *messages.Member) bool { return m.GetNode() == v.GetNode() && m.GetJournal() == "voter" }) {
			return nil
		}
		select {
		case <-ctx.Done():
			fmt.Fprintf(warnings, "Warning: node %s is Ready, but is not a voting member of the control plane after %s, so it adds no fault tolerance yet; \"troupe members\" shows its status and replication lag\n", v.GetNode(), voterTimeout)
			return nil
		case <-time.After(pollInterval):
		}
	}
}
