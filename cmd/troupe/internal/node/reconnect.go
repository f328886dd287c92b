//go:build linux

package node

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// NewReconnect returns "troupe reconnect".
func NewReconnect(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var f *AgentFlags
	var force bool
	cmd := &cobra.Command{
		Use:   "reconnect [IP[:PORT]...]",
		Short: "Give this node the new address of a server",
		Long: templates.LongDesc(`
			Give this node the new address of one server, after all servers have changed their addresses.
			Run it on every node except that server. The nodes learn the other addresses from each other,
			and keep their identities, data and pods. The agent can be running or stopped.

			A node whose own address has changed waits until a majority of the other servers confirms
			that it is not a clone. If too many of them are down, --force skips that wait.`),
		Example: templates.Examples(`
			# Find the cluster through the server that is now at 10.1.0.1
			troupe reconnect 10.1.0.1`),
		RunE: func(cmd *cobra.Command, servers []string) error {
			if len(servers) == 0 && !force {
				return errors.New("specify the new IP address of a server")
			}
			for _, server := range servers {
				_, ipErr := netip.ParseAddr(server)
				_, ipPortErr := netip.ParseAddrPort(server)
				if ipErr != nil && ipPortErr != nil {
					return fmt.Errorf("invalid address %q: specify IP or IP:PORT", server)
				}
			}
			if err := f.locate(explicitSocket(cmd, a)); err != nil {
				return err
			}
			dirs := f.config.Dirs()
			if !dirs.IsMember() {
				return fmt.Errorf("found no member of a multi-node cluster in %s: run this command as root on a node, or specify --data-dir", dirs.Data)
			}
			running, err := dirs.Taken() // a running agent holds the data directory's lock
			if err == nil {
				err = dirs.RequestReconnect(agentdirs.Reconnect{Servers: servers, Force: force})
			}
			if err != nil {
				return err
			}
			next := `start the agent with "troupe up"`
			if running {
				next = `check the result with "troupe members" on a server`
			}
			fmt.Fprintln(streams.Out, "reconnect requested:", next)
			return nil
		},
	}
	f = AddAgentFlags(cmd.Flags(), "data-dir", "run-dir")
	cmd.Flags().BoolVar(&force, "force", false, "Confirm that no other copy of this node is running. If one is, the cluster can split")
	return cmd
}
