//go:build !linux

package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"
)

// Nodes run Linux. On other systems troupe is only a client, and this file replaces the code
// that acts on the local agent.

const canRunAgent = false

func newUp(*agent, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("up", "Start the agent on this host")
}

func newDown(*agent, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("down", "Stop the agent and its pods")
}

func newDoctor(*agent, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("doctor", "Check this host for problems and suggest fixes")
}

func newReconnect(*agent, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("reconnect", "Give this node the new address of a server")
}

func newRecover(*agent, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("recover", "Continue from this server's data after losing quorum")
}

// linuxOnly returns a command that fails with the same explanation for any flags and arguments.
func linuxOnly(name, short string) *cobra.Command {
	return &cobra.Command{
		Use:                name,
		Short:              short + " (Linux only)",
		DisableFlagParsing: true,
		RunE:               func(cmd *cobra.Command, _ []string) error { return needsNode(cmd.CommandPath()) },
	}
}

type localLeave struct{}

func (localLeave) addFlags(*cobra.Command) {}

func (localLeave) run(*cobra.Command, *agent, genericiooptions.IOStreams, leaveOptions) error {
	return errors.New(`this computer is not a node: specify the node to remove, as in "troupe leave NODE"`)
}

type agentFlags struct{}

func addAgentFlags(*pflag.FlagSet, ...string) *agentFlags { return nil }

func socketNamed(*cobra.Command, *agent) string { return "" }

func isStopped(*agent, *agentFlags, string) (bool, error) { return false, nil }

func runOffline(context.Context, *agentFlags, genericiooptions.IOStreams, ...string) error {
	return needsNode("troupe snapshot restore")
}
