//go:build linux

package node

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

// NewCARenew returns "troupe ca renew".
func NewCARenew(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "renew",
		Short: "Renew an expired CA on a stopped server",
		Long: templates.LongDesc(`
			Extend the cluster's CA and the front proxy's CA if they have expired or expire within a
			year. Their keys stay the same. Run this on every server while its agent is stopped.

			Afterwards, start the agents with "troupe up", and replace every kubeconfig. Worker nodes
			get the renewed CA automatically.`),
		Args: cobra.NoArgs,
	}
	f := AddAgentFlags(cmd.Flags(), "data-dir", "run-dir")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := f.locate(explicitSocket(cmd, a)); err != nil {
			return err
		}
		if running, err := f.config.Dirs().Taken(); err != nil || running {
			return errors.Join(err, fmt.Errorf(`an agent is running on %s: stop it first with "troupe down"`, f.config.DataDir))
		}
		return RunOffline(cmd.Context(), f, streams, "--renew-ca")
	}
	return cmd
}
