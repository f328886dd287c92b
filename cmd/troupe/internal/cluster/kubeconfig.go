package cluster

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/serverlist"
	"github.com/troupe-sh/troupe/sdk"
)

// defaultKubeconfigTTL matches kubeadm's.
const defaultKubeconfigTTL = 365 * 24 * time.Hour

// NewKubeconfig returns "troupe kubeconfig".
func NewKubeconfig(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var user, address string
	var groups []string
	var ttl time.Duration
	var merge bool
	cmd := &cobra.Command{
		Use:   "kubeconfig",
		Short: "Print a kubeconfig for kubectl and other clients, or merge it into yours",
		Long: templates.LongDesc(`
			Print a kubeconfig with a new RSA key and client certificate, for kubectl, Helm and other
			Kubernetes clients. Protect it like a password. "troupe credential revoke" revokes it.

			On a single node the server address is 127.0.0.1, or the agent's --advertise address.
			In a multi-node cluster it is the address of one of the servers. Pass --address if the
			client connects through a published port, a tunnel or a load balancer.

			--merge keeps your other clusters. It also converts Troupe's older entries in your
			kubeconfig files, so that Java clients can read those files.`),
		Example: templates.Examples(`
			# Point kubectl at this cluster
			troupe kubeconfig --merge
			kubectl get nodes

			# A file for a user whose permissions come from RBAC
			troupe kubeconfig --user ann --group developers --ttl 24h > ann.kubeconfig`),
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(groups) == 0 && !cmd.Flags().Changed("user") {
				groups = []string{"system:masters"}
			}
			request := credentialRequest{user: user, groups: groups, ttl: ttl}
			if cmd.Flags().Changed("address") {
				if !isHostPort(address) {
					return fmt.Errorf("--address %q: specify one HOST:PORT, such as 127.0.0.1:7420", address)
				}
				request.servers = []string{address}
			}
			return a.WithClient(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
				credential, err := request.issue(ctx, c, streams.ErrOut)
				if err != nil {
					return err
				}
				if merge {
					return mergeCredential(credential, clientcmd.NewDefaultPathOptions(), streams.ErrOut)
				}
				names := prefixedNames(credential.issued.GetCluster(), user)
				text, err := clientcmd.Write(*credential.kubeconfig(names, serverlist.Object))
				if err != nil {
					return err
				}
				_, err = streams.Out.Write(text)
				return err
			})
		},
	}
	cmd.Flags().StringVar(&user, "user", "admin", "User name in the client certificate")
	cmd.Flags().StringSliceVar(&groups, "group", nil, "Group of the user; can be repeated (default system:masters, unless --user is set)")
	cmd.Flags().DurationVar(&ttl, "ttl", defaultKubeconfigTTL, "Lifetime of the client certificate, such as 30d")
	cmd.Flags().StringVar(&address, "address", "", "HOST:PORT at which the client reaches the API, instead of the servers' own addresses")
	cmd.Flags().BoolVar(&merge, "merge", false, "Merge the result into $KUBECONFIG or ~/.kube/config and make it the current context")
	return cmd
}

// isHostPort reports whether address is an IP address or a DNS name, with a port.
func isHostPort(address string) bool {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil || number == 0 {
		return false
	}
	return net.ParseIP(host) != nil || len(validation.IsDNS1123Subdomain(strings.ToLower(host))) == 0
}
