//go:build !linux

package node

import (
	"context"
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

// Nodes run Linux. On other systems troupe is only a client, and this file replaces the code
// that acts on the local agent.

// NewUp returns a placeholder for "troupe up".
func NewUp(*connection.Agent, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("up", "Start the agent on this host")
}

// NewJoin returns a placeholder for "troupe join".
func NewJoin(*connection.Agent, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("join", "Start the agent on this host, and join a cluster")
}

// NewDown returns a placeholder for "troupe down".
func NewDown(*connection.Agent, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("down", "Stop the agent and its pods")
}

// NewDoctor returns a placeholder for "troupe doctor".
func NewDoctor(*connection.Agent, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("doctor", "Check this host for problems and suggest fixes")
}

// NewReconnect returns a placeholder for "troupe reconnect".
func NewReconnect(*connection.Agent, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("reconnect", "Give this node the new address of a server")
}

// NewRecover returns a placeholder for "troupe recover".
func NewRecover(*connection.Agent, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("recover", "Continue from this server's data after losing quorum")
}

// NewCARenew returns a placeholder for "troupe ca renew".
func NewCARenew(*connection.Agent, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("renew", "Renew an expired CA on a stopped server")
}

// linuxOnly returns a command that fails with the same explanation for any flags and arguments.
func linuxOnly(name, short string) *cobra.Command {
	return &cobra.Command{
		Use:                name,
		Short:              short + " (Linux only)",
		DisableFlagParsing: true,
		RunE:               func(cmd *cobra.Command, _ []string) error { return connection.LinuxOnlyError(cmd.CommandPath()) },
	}
}

type localLeave struct{}

func (localLeave) addFlags(*cobra.Command) {}

func (localLeave) run(*cobra.Command, *connection.Agent, genericiooptions.IOStreams, leaveOptions) error {
	return errors.New(`this computer is not a node: specify the node to remove, as in "troupe leave NODE"`)
}

// AgentFlags is empty on this operating system.
type AgentFlags struct{}

// AddAgentFlags adds no flags.
func AddAgentFlags(*pflag.FlagSet, ...string) *AgentFlags { return nil }

// IsStopped returns false: this host has no agent.
func IsStopped(*cobra.Command, *connection.Agent, *AgentFlags) (bool, error) { return false, nil }

// RunOffline always fails.
func RunOffline(context.Context, *AgentFlags, genericiooptions.IOStreams, ...string) error {
	return connection.LinuxOnlyError("troupe snapshot restore")
}
