//go:build linux

package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/safetext"
)

// Disaster recovery on a stopped agent. The journal is the Raft datastore, Troupe's counterpart of etcd.

// NewRecover returns "troupe recover".
func NewRecover(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var f *AgentFlags
	var force bool
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Continue from this server's data after losing quorum or part of the journal",
		Long: templates.LongDesc(`
			Make this server the only one of its cluster, with all the state that is readable on its
			disk. Use it when a majority of the servers is permanently lost, or when a single node
			refuses to start because its journal is damaged. The agent must be stopped. The command
			fails if it finds that the other servers have a quorum.

			Changes that only other servers have, or that follow a damaged log entry, are lost. The
			old files are kept in the journal's directory. Servers that still have the old journal
			are refused until you move their journal directory aside.

			Afterwards, start the agent with "troupe up".`),
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			// locate finds the agent's directories. Taken reports whether a running agent holds their lock.
			if err := f.locate(explicitSocket(cmd, a)); err != nil {
				return err
			}
			if running, err := f.config.Dirs().Taken(); err != nil || running {
				return errors.Join(err, fmt.Errorf("an agent is running on %s: check with \"troupe members\" that there is no leader, make sure that the missing servers are permanently lost, and stop it first", f.config.DataDir))
			}
			warnOfRecovery(streams.ErrOut, f.config.Dirs())
			done := output.Await(streams.ErrOut, "the search for other servers, and for the journal to be rewritten")
			err := RunOffline(cmd.Context(), f, streams, "--recover", fmt.Sprint("--force-new-cluster=", force))
			done()
			if err != nil {
				return err
			}
			fmt.Fprintln(streams.Out, "this server is the only one of its cluster now: start its agent, then join others")
			return nil
		},
	}
	f = AddAgentFlags(cmd.Flags(), "data-dir", "run-dir", "cluster", "consul", "name")
	cmd.Flags().BoolVar(&force, "force", false, "Recover even if the other servers have a quorum, which creates a second cluster")
	return cmd
}

// warnOfRecovery names the servers whose journals a recovery supersedes.
func warnOfRecovery(w io.Writer, dirs agentdirs.Dirs) {
	settings, _, _ := dirs.Read() // trouped reports a damaged file
	servers := savedServers(dirs)
	if i := slices.Index(servers, settings.Node); i >= 0 && len(servers) > 1 {
		fmt.Fprintf(w, "Warning: a recovery discards the writes that only the other servers have (%s), and rejects those servers until their journal directories are moved aside.\n",
			strings.Join(slices.Delete(servers, i, i+1), ", "))
	}
}

// RunOffline runs trouped, the agent's binary, with args on the data directory of a stopped agent. With --recover or
// --restore, trouped only rewrites the journal and exits.
func RunOffline(ctx context.Context, f *AgentFlags, streams genericiooptions.IOStreams, args ...string) error {
	trouped, err := findAgent()
	if err != nil {
		return err
	}
	c := exec.CommandContext(ctx, trouped, append(f.args(), args...)...)
	c.Stdout, c.Stderr = safetext.Unwrap(streams.Out), safetext.Unwrap(streams.ErrOut)
	err = c.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Exited() {
		return cmdutil.ErrExit // trouped has printed the reason
	}
	return err
}

// IsStopped tells "troupe snapshot restore" whether to rewrite the files of a stopped agent on this host (true), or
// to call a running agent's API (false). The target is:
//
//   - with --config, --data-dir or --run-dir, the agent with those directories, at whose socket it points a;
//   - otherwise, if a flag names a remote server or the user is not root, always an API;
//   - otherwise this host's agent, which counts as stopped only if its lock file shows that it has run before.
//
// IsStopped stores the agent's directories in f. In the first case, or if the agent is stopped, it makes a ignore
// every kubeconfig, so that a restore cannot reach another cluster.
func IsStopped(cmd *cobra.Command, a *connection.Agent, f *AgentFlags) (bool, error) {
	dirsGiven := f.file != "" || f.flags.Changed("data-dir") || f.flags.Changed("run-dir")
	remoteFlag := a.RemoteFlag()
	if remoteFlag != "" && dirsGiven {
		return false, fmt.Errorf("--%s names a remote server, and --config, --data-dir and --run-dir name an agent on this host: give only one of them", remoteFlag)
	}
	if !dirsGiven && (remoteFlag != "" || os.Geteuid() != 0) {
		return false, nil
	}
	if err := f.locate(explicitSocket(cmd, a)); err != nil {
		if dirsGiven {
			return false, err
		}
		return false, nil // the socket alone identifies the agent
	}
	if dirsGiven {
		a.Socket = f.config.Socket
	}
	dirs := f.config.Dirs()
	running, err := dirs.Taken() // a running agent holds the data directory's lock
	stopped := !running && (dirsGiven || exists(dirs.Lockfile()))
	if err == nil && (dirsGiven || stopped) {
		err = a.RestrictToHost("a restore to the agent's directories")
	}
	return stopped, err
}
