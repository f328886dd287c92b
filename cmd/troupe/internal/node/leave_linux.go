package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/sdk"
)

// localLeave implements "troupe leave" without a node name.
type localLeave struct {
	agentFlags *AgentFlags
	volumes    volumeFlags
}

func (l *localLeave) addFlags(cmd *cobra.Command) {
	l.agentFlags = AddAgentFlags(cmd.Flags(), "data-dir", "run-dir")
	l.volumes.add(cmd)
}

// run removes this host's node from the cluster and stops its agent.
func (l *localLeave) run(cmd *cobra.Command, a *connection.Agent, streams genericiooptions.IOStreams, o leaveOptions) error {
	if a.Credential != "" {
		return errors.New("specify the node to remove: with --credential, the command cannot identify the local node")
	}
	if err := a.RestrictToHost(`"troupe leave" without a node name`); err != nil {
		return err
	}
	d, err := newTakedown(l.agentFlags, explicitSocket(cmd, a), streams)
	if err == nil {
		err = d.applyVolumeFlags(l.volumes, o.purge)
	}
	if err != nil {
		return err
	}
	a.Socket = d.socket
	return a.WithClient(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
		v, err := c.Version(ctx)
		if err != nil {
			return err
		}
		// The data directory names its node only if an agent has come up far enough to write its settings.
		if d.agent.CameUp && d.agent.Settings.Node != v.GetNode() {
			return fmt.Errorf("the agent at the socket is node %s, but %s belongs to node %s: --socket, --data-dir and --run-dir must refer to the same agent", v.GetNode(), d.agent.Dirs.Data, d.agent.Settings.Node)
		}
		switch err := leave(ctx, c, v.GetNode(), o.force, streams); {
		case errors.Is(err, sdk.ErrNotFound):
			return fmt.Errorf("node %s has already left or was deleted: stop its agent with \"troupe down\", and add --purge to also delete its data", v.GetNode())
		case err != nil:
			return err
		}
		d.leftCluster = true
		return d.run(ctx, o.purge, defaultGracePeriod)
	})
}
