//go:build linux

package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/internal/teardown"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
)

// defaultGracePeriod is how long containers have to exit after SIGTERM.
const defaultGracePeriod = 10 * time.Second

// NewDown returns "troupe down".
func NewDown(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var f *AgentFlags
	var purge, hostShutdown bool
	var volumes volumeFlags
	var grace time.Duration
	cmd := &cobra.Command{
		Use:   "down",
		Short: "Stop the agent and its pods",
		Long: templates.LongDesc(`
			Stop this node's agent, the containers of its pods and its helper processes.

			The data directory is kept, so "troupe up" starts the pods again, as after a reboot.

			If pods have CSI, NFS or iSCSI volumes, the node's pods stop in order of priority. Their
			volumes are unmounted before the next priority stops. The pods also stop in that order if a
			local volume has a standby copy, and the command then waits for that copy's update, for up to
			the agent's shutdown grace period.

			With --purge, the command also deletes the agent's containers, images, mounts, network
			namespaces, cgroups, nftables tables and files. This works even if the agent is not running.
			If the node holds data of PersistentVolumeClaims (PVCs), the command lists them and changes
			nothing until you add --delete-volumes or --keep-volumes.

			Before a purge, a running server gives up its vote, so that the other servers keep their
			quorum. If it cannot within ten seconds, the command prints what the purge means for them,
			and continues. The node is not drained, and its Node object remains: to remove a node from
			its cluster, use "troupe leave --purge".

			With --host-shutdown, the agent first removes the pods from their Services and terminates them
			in order of priority. Run this before the host shuts down, unless the agent is a systemd
			service, which does it by itself.

			If the systemd service is installed, its directories are the default. If several agents run
			on this host, select one with --socket or TROUPE_SOCKET, or with --data-dir and --run-dir.`),
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			d, err := newTakedown(f, explicitSocket(cmd, a), streams)
			if err == nil && purge {
				err = f.checkPurgeTarget()
			}
			if err == nil && purge {
				err = d.agent.IncludeVanished()
			}
			if err == nil {
				err = d.applyVolumeFlags(volumes, purge)
			}
			if err != nil {
				return err
			}
			if purge {
				d.prepareForPurge(cmd.Context())
			} else {
				d.warnOfStop(cmd.Context())
			}
			if hostShutdown {
				if err := d.shutDown(cmd.Context()); err != nil {
					return err
				}
			}
			return d.run(cmd.Context(), purge, grace)
		},
	}
	f = AddAgentFlags(cmd.Flags(), "data-dir", "run-dir")
	cmd.Flags().BoolVar(&purge, "purge", false, "Also delete everything that the agent created on this host, including its data directory")
	cmd.Flags().BoolVar(&hostShutdown, "host-shutdown", false, "First terminate the pods gracefully and in order of priority, within the agent's shutdown grace period")
	volumes.add(cmd)
	cmd.Flags().DurationVar(&grace, "grace", defaultGracePeriod, "Time that containers get to exit after SIGTERM, before they are killed. If the pods stop in order of priority, each priority gets this time")
	return cmd
}

// takedown stops this host's agent and its pods, and prints the progress.
type takedown struct {
	out, errOut io.Writer
	agent       *teardown.Agent
	socket      string
	leftCluster bool // the node has left its cluster

	exitedGracefully bool // the agent has terminated its pods and exited
}

// newTakedown checks for root and locates the agent. It changes nothing.
func newTakedown(f *AgentFlags, socket string, streams genericiooptions.IOStreams) (*takedown, error) {
	if os.Getuid() != 0 {
		return nil, errors.New("this command stops processes and unmounts file systems: run it as root")
	}
	if err := f.locate(socket); err != nil {
		return nil, err
	}
	a, err := teardown.Find(f.config.Dirs())
	if err != nil {
		return nil, err
	}
	a.Warnings = streams.ErrOut
	return &takedown{out: streams.Out, errOut: streams.ErrOut, agent: a, socket: f.config.Socket}, nil
}

// volumeFlags specify what --purge does with the data of PVCs.
type volumeFlags struct{ delete, keep bool }

func (f *volumeFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.delete, "delete-volumes", false, "With --purge: also delete the data of PVCs")
	cmd.Flags().BoolVar(&f.keep, "keep-volumes", false, "With --purge: keep the data of PVCs for a later agent, which must use the same --name")
	cmd.MarkFlagsMutuallyExclusive("delete-volumes", "keep-volumes")
}

// applyVolumeFlags fails, listing the PVCs, if a purge would delete volumes and neither flag is set.
func (d *takedown) applyVolumeFlags(f volumeFlags, purge bool) error {
	if !purge {
		if f.keep || f.delete {
			fmt.Fprintln(d.errOut, "Warning: --delete-volumes and --keep-volumes have no effect without --purge: all volumes are kept.")
		}
		return nil
	}
	d.agent.KeepVolumes = f.keep
	if f.keep || f.delete {
		return nil
	}
	var list strings.Builder
	for _, v := range d.agent.Volumes() {
		fmt.Fprintf(&list, "  %s (%s)\n", v.Claim, output.BinarySize(v.Size))
	}
	if list.Len() == 0 {
		return nil
	}
	return fmt.Errorf("nothing was changed: --purge would permanently delete the data of these PVCs:\n%smove or back up what you need (\"troupe volume\") and add --delete-volumes, or add --keep-volumes", &list)
}

// keptVolumesSuffix returns the end of the result line if a purge has kept volumes.
func (d *takedown) keptVolumesSuffix() string {
	if len(d.agent.Volumes()) > 0 {
		return ", except the volumes in " + d.agent.Dirs.Data
	}
	return ""
}

// shutDown has the agent terminate its pods and exit, as before the host shuts down.
func (d *takedown) shutDown(ctx context.Context) (err error) {
	defer output.Await(d.errOut, "the agent to terminate its pods in order of priority")()
	d.exitedGracefully, err = d.agent.ShutDown(ctx)
	return err
}

// stopAgent stops the service or the agent's process, and reports whether either was running.
func (d *takedown) stopAgent(ctx context.Context) (ran bool, err error) {
	defer output.Await(d.errOut, "the agent to exit")()
	serviceWasRunning, err := stopService(ctx, d.agent.Dirs)
	if err != nil {
		return false, err
	}
	processWasRunning, err := d.agent.End(ctx)
	return serviceWasRunning || processWasRunning, err
}

// run stops the agent, and then stops its containers or purges the node.
func (d *takedown) run(ctx context.Context, purge bool, grace time.Duration) error {
	unlock := d.agent.AwaitOtherStop()
	defer unlock()
	unmark := d.agent.Dirs.MarkStopping() // tells the agent that this exit is not a restart
	defer unmark()
	stoppedInOrder, err := d.agent.StopPodsInOrder(ctx, grace)
	if err != nil {
		return err
	}
	d.exitedGracefully = d.exitedGracefully || stoppedInOrder
	wasRunning, err := d.stopAgent(ctx)
	if err != nil {
		return err
	}
	if wasRunning || d.exitedGracefully {
		fmt.Fprintln(d.out, "agent stopped")
	}
	switch {
	case !d.agent.CameUp:
		return d.cleanUpUnstarted(purge)
	case purge:
		return d.purge(ctx, grace)
	}
	return d.stop(ctx, grace)
}

// cleanUpUnstarted handles an agent that never finished starting, and so created only its directories.
func (d *takedown) cleanUpUnstarted(purge bool) error {
	hasRecord := func(v teardown.Volume) bool { return v.Size > 0 }                                 // unlike another program's directory
	deletesKeptVolumes := !d.agent.KeepVolumes && slices.ContainsFunc(d.agent.Volumes(), hasRecord) // of an earlier purge
	if !purge || !exists(d.agent.Dirs.Lockfile()) && !deletesKeptVolumes {
		fmt.Fprintf(d.out, "no agent came up with the data directory %s: nothing else to do\n", d.agent.Dirs.Data)
		return nil
	}
	if err := d.agent.PurgeEarly(); err != nil {
		return err
	}
	fmt.Fprintln(d.out, "everything removed"+d.keptVolumesSuffix())
	return nil
}

func (d *takedown) purge(ctx context.Context, grace time.Duration) error {
	done := output.Await(d.errOut, "the containers to exit within %s, and for their images and files to be deleted", grace)
	err := d.agent.Purge(ctx, grace)
	done()
	if err != nil {
		return fmt.Errorf("purge: %w", err)
	}
	if err := d.agent.Dirs.Forget(d.socket); err != nil { // deletes the socket and its owner file
		return err
	}
	if d.agent.Orphaned {
		fmt.Fprintln(d.out, "containerd is no longer installed: images and layers that it kept stay in its own directory, /var/lib/containerd unless told otherwise")
	}
	if !d.agent.Here { // the agent ran in another network namespace
		fmt.Fprintln(d.out, "everything removed, except what stands in the network namespace that the agent ran in, which is not this one"+d.keptVolumesSuffix())
		return nil
	}
	fmt.Fprintln(d.out, "everything removed"+d.keptVolumesSuffix())
	return nil
}

func (d *takedown) stop(ctx context.Context, grace time.Duration) error {
	done := output.Await(d.errOut, "the containers to exit within %s", grace)
	n, err := d.agent.Stop(ctx, grace)
	done()
	if err != nil {
		return err
	}
	hint := "\"troupe up\" starts them again"
	if d.leftCluster {
		hint = "\"troupe down --purge\" removes what is left on this machine"
	}
	fmt.Fprintf(d.out, "%d containers stopped; %s\n", n, hint)
	// Stop removed the run directory. Rewrite the socket's owner file, by which later commands find the directories.
	return d.agent.Dirs.Tell(d.socket)
}
