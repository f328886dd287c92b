//go:build linux

package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/wireguard"
)

// applyWireGuard turns on the WireGuard mesh between nodes if --wireguard was given, and waits until
// this node uses it.
func (u *upCommand) applyWireGuard(cmd *cobra.Command) error {
	if !cmd.Flags().Changed("wireguard") {
		return nil
	}
	c, err := u.agent.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	if !u.flags.config.WireGuard.Enabled {
		const withPaths = false
		if s, err := c.Mesh(cmd.Context(), withPaths); err == nil && s.GetPhase() != "Off" {
			fmt.Fprintln(u.ErrOut, `Warning: the cluster still uses WireGuard: to turn it off, run "troupe wireguard off"`)
		}
		return nil
	}
	err = wireguard.Set(cmd.Context(), c, true, u.wait, u.IOStreams)
	if errors.Is(err, errors.ErrUnsupported) {
		fmt.Fprintln(u.ErrOut, `Warning: --wireguard has no effect on a worker node: run "troupe wireguard on" on a server`)
		return nil
	}
	if err != nil {
		return err
	}
	ctx, cancel := u.withWait(cmd.Context())
	defer cancel()
	u.progress.waitFor("the agent to restart")
	_, err = u.waitReady(ctx)
	return err
}

// warnOfExposure warns if pod traffic reaches this node unencrypted at a public address. The join has
// succeeded, so it reports no error.
func (u *upCommand) warnOfExposure(ctx context.Context) {
	config, err := u.agent.ToRESTConfig()
	if err != nil {
		return
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	agentClient, err := u.agent.Client()
	if err != nil {
		return
	}
	defer agentClient.Close()
	v, err := agentClient.Version(ctx)
	if err != nil {
		return
	}
	if n, err := client.CoreV1().Nodes().Get(ctx, v.GetNode(), metav1.GetOptions{}); err == nil && mesh.Exposed(n).IsValid() {
		fmt.Fprintf(u.ErrOut, "Warning: pod traffic between nodes is not encrypted, and this node's address %s is public: run \"troupe wireguard on\" on a server\n", mesh.Exposed(n))
	}
}
