package cluster

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/client-go/util/keyutil"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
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
			Print a kubeconfig with a new key and client certificate, for kubectl, Helm and other
			Kubernetes clients. Protect it like a password. "troupe credential revoke" revokes it.

			On a single node the server address is 127.0.0.1, or the agent's --advertise address.
			In a multi-node cluster it is the address of one of the servers. Pass --address if the
			client connects through a published port, a tunnel or a load balancer.`),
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
			var addresses []string
			if cmd.Flags().Changed("address") {
				if !isHostPort(address) {
					return fmt.Errorf("--address %q: specify one HOST:PORT, such as 127.0.0.1:7420", address)
				}
				addresses = []string{address}
			}
			return a.WithClient(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
				config, _, err := issueKubeconfig(ctx, c, user, groups, ttl, addresses, prefixedNames)
				if err != nil {
					return err
				}
				if merge {
					return mergeConfig(config, streams)
				}
				text, err := clientcmd.Write(*config)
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
	cmd.Flags().DurationVar(&ttl, "ttl", defaultKubeconfigTTL, "Lifetime of the client certificate")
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

// mergeConfig adds to the user's own kubeconfig, as kubectl config does.
func mergeConfig(added *clientcmdapi.Config, streams genericiooptions.IOStreams) error {
	pathOptions := clientcmd.NewDefaultPathOptions()
	userConfig, err := pathOptions.GetStartingConfig()
	if err != nil {
		return fmt.Errorf("your kubeconfig: %w", err)
	}
	maps.Copy(userConfig.Clusters, added.Clusters)
	maps.Copy(userConfig.AuthInfos, added.AuthInfos)
	maps.Copy(userConfig.Contexts, added.Contexts)
	userConfig.CurrentContext = added.CurrentContext
	const relativizePaths = true
	if err := clientcmd.ModifyConfig(pathOptions, *userConfig, relativizePaths); err != nil {
		return fmt.Errorf("your kubeconfig: %w", err)
	}
	fmt.Fprintf(streams.ErrOut, "%s: the current context is %s\n", pathOptions.GetDefaultFilename(), added.CurrentContext)
	return nil
}

// entryNames are the names of the entries in a kubeconfig.
type entryNames struct{ cluster, user, context string }

// plainNames names the entries of a standalone kubeconfig.
func plainNames(cluster, user string) entryNames {
	return entryNames{cluster, user, user + "@" + cluster}
}

// prefixedNames names entries so that they can be merged with those of other clusters.
func prefixedNames(cluster, user string) entryNames {
	n := entryNames{cluster: "troupe-" + cluster, user: user + "@troupe-" + cluster}
	n.context = n.user
	if user == "admin" {
		n.context = n.cluster
	}
	return n
}

// issueKubeconfig generates a key, has the cluster sign a client certificate for it, and returns a
// kubeconfig and the certificate's expiry time. addresses defaults to those of the servers.
func issueKubeconfig(ctx context.Context, c *sdk.Client, user string, groups []string, ttl time.Duration, addresses []string, nameEntries func(cluster, user string) entryNames) (*clientcmdapi.Config, time.Time, error) {
	zeroTime := time.Time{}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, zeroTime, err
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, zeroTime, err
	}
	issued, err := c.CreateCredential(ctx, user, groups, ttl, request)
	if err != nil {
		return nil, zeroTime, err
	}
	if len(addresses) == 0 {
		addresses = issued.GetServers()
	}
	if len(addresses) == 0 {
		if addresses, err = clusterServers(ctx, c); err != nil {
			return nil, zeroTime, err
		}
	}
	keyPEM, err := keyutil.MarshalPrivateKeyToPEM(key)
	if err != nil {
		return nil, zeroTime, err
	}
	addressesJSON, err := json.Marshal(addresses)
	if err != nil {
		return nil, zeroTime, err
	}
	certificate := func(der []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}) }
	config := clientcmdapi.NewConfig()
	names := nameEntries(issued.GetCluster(), user)
	config.Clusters[names.cluster] = &clientcmdapi.Cluster{
		// kubectl uses only the first address. Troupe's clients fail over to the others, in the extension.
		Server: "https://" + addresses[0], TLSServerName: issued.GetServerName(), CertificateAuthorityData: certificate(issued.GetCa()),
		Extensions: map[string]runtime.Object{sdk.ServersExtension: &runtime.Unknown{Raw: addressesJSON, ContentType: runtime.ContentTypeJSON}},
	}
	config.AuthInfos[names.user] = &clientcmdapi.AuthInfo{ClientCertificateData: certificate(issued.GetCertificate()), ClientKeyData: keyPEM}
	config.Contexts[names.context] = &clientcmdapi.Context{Cluster: names.cluster, AuthInfo: names.user}
	config.CurrentContext = names.context
	return config, issued.GetExpires().AsTime(), nil
}

func clusterServers(ctx context.Context, c *sdk.Client) (addresses []string, err error) {
	members, err := c.Members(ctx)
	if err != nil {
		return nil, err
	}
	for _, m := range members.GetMembers() {
		if m.GetAddress() != "" && slices.Contains(m.GetRoles(), "server") {
			addresses = append(addresses, m.GetAddress())
		}
	}
	if len(addresses) == 0 {
		return nil, errors.New("the servers' addresses are not known yet: try again")
	}
	return addresses, nil
}

// createCredential writes a kubeconfig to a new file.
func createCredential(ctx context.Context, c *sdk.Client, user string, groups []string, ttl time.Duration, file string) (time.Time, error) {
	if _, err := os.Stat(file); err == nil {
		return time.Time{}, fmt.Errorf("%s already exists: specify another file, or remove it first", file)
	}
	config, expires, err := issueKubeconfig(ctx, c, user, groups, ttl, nil, plainNames)
	if err != nil {
		return time.Time{}, err
	}
	return expires, clientcmd.WriteToFile(*config, file) // mode 0600
}
