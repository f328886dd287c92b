//go:build linux

package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

// RunOffline runs trouped with args on the data directory of a stopped agent.
func RunOffline(ctx context.Context, f *AgentFlags, streams genericiooptions.IOStreams, args ...string) error {
	trouped, err := findAgent()
	if err != nil {
		return err
	}
	c := exec.CommandContext(ctx, trouped, append(f.args(), args...)...)
	c.Stdout, c.Stderr = streams.Out, streams.ErrOut
	err = c.Run()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) && exit.Exited() {
		return cmdutil.ErrExit // trouped has printed the reason
	}
	return err
}

// IsStopped reports whether the command addresses an agent of this host that has run before
// and is stopped now. It locates the agent's directories in f.
func IsStopped(cmd *cobra.Command, a *connection.Agent, f *AgentFlags) (bool, error) {
	named := f.file != "" || f.flags.Changed("data-dir") || f.flags.Changed("run-dir")
	remote := a.RemoteFlag()
	if remote != "" && named {
		return false, fmt.Errorf("--%s names a remote server, and --config, --data-dir and --run-dir name an agent on this host: give only one of them", remote)
	}
	if !named && (remote != "" || os.Geteuid() != 0) {
		return false, nil
	}
	if err := f.locate(explicitSocket(cmd, a)); err != nil {
		if named {
			return false, err
		}
		return false, nil // the socket alone identifies the agent
	}
	if named {
		a.Socket = f.config.Socket
	}
	dirs := f.config.Dirs()
	taken, err := dirs.Taken()
	stopped := !taken && (named || exists(dirs.Lockfile()))
	if err == nil && (named || stopped) {
		err = a.RestrictToHost("a restore to the agent's directories")
	}
	return stopped, err
}
