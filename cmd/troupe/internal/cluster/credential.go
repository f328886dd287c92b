package cluster

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/internal/serverlist"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// NewCredential returns "troupe credential".
func NewCredential(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{Use: "credential", Short: "Create, list and revoke users' client certificates"}
	cmd.AddCommand(newCredentialCreate(a, streams), newCredentialList(a, streams), newCredentialRevoke(a, streams))
	return cmd
}

func newCredentialCreate(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var request credentialRequest
	var portable bool
	cmd := &cobra.Command{
		Use:   "create --user NAME --group GROUP FILE",
		Short: "Write a kubeconfig with a new client certificate to a file",
		Long: templates.LongDesc(`
			Write a kubeconfig with a new client certificate to a file with mode 0600. Use it with
			"troupe --kubeconfig FILE" or with another Kubernetes client. The RSA key is generated
			locally and is stored only in the file.

			Java clients, such as Spark and Flink, need --portable. With such a file, older versions of
			troupe and of the Go SDK do not fail over to other servers.

			The group system:masters has all permissions. Other users have those of their RBAC roles:
			see "troupe create clusterrolebinding". For a kubeconfig of your own, use "troupe kubeconfig".`),
		Example: templates.Examples(`
			troupe credential create --user ann --group system:masters --ttl 720h ann.kubeconfig
			troupe --kubeconfig ann.kubeconfig get pods`),
		Args: cobra.ExactArgs(1),
		RunE: runWithClient(a, func(ctx context.Context, c *sdk.Client, args []string) error {
			file := args[0]
			if _, err := os.Stat(file); err == nil {
				return fmt.Errorf("%s already exists: specify another file, or remove it first", file)
			}
			credential, err := request.issue(ctx, c, streams.ErrOut)
			if err != nil {
				return err
			}
			extension := serverlist.Array // the file may go to a user with an older CLI or SDK
			if portable {
				extension = serverlist.Object
			}
			config := credential.kubeconfig(plainNames(credential.issued.GetCluster(), request.user), extension)
			if err := clientcmd.WriteToFile(*config, file); err != nil { // mode 0600
				return err
			}
			expires := credential.issued.GetExpires().AsTime()
			fmt.Fprintf(streams.Out, "%s: user %s, until %s\n", file, request.user, expires.Local().Format(time.RFC1123))
			return nil
		}),
	}
	cmd.Flags().StringVar(&request.user, "user", "", "User name in the certificate")
	cmd.Flags().StringSliceVar(&request.groups, "group", nil, "Group of the user; can be repeated")
	cmd.Flags().DurationVar(&request.ttl, "ttl", 0, "Lifetime of the certificate, such as 30d (default 24h, at most 365d)")
	cmd.Flags().BoolVar(&portable, "portable", false, "Write the list of servers in a form that Java clients can read")
	_ = cmd.MarkFlagRequired("user") // the flag exists
	return cmd
}

func newCredentialList(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:   "ls",
		Short: "List the client certificates that have not expired",
		Long: templates.LongDesc(`
			List the users' client certificates that have not expired.

			A certificate from a CertificateSigningRequest appears after its first use, with no ISSUED BY.
			You can revoke it before that by its file or its user.`),
		Args: cobra.NoArgs,
		RunE: runWithClient(a, func(ctx context.Context, c *sdk.Client, _ []string) error {
			all, err := c.Credentials(ctx)
			if err != nil {
				return err
			}
			if format != "" {
				return output.Messages(streams.Out, format, all)
			}
			rows := [][]string{{"ID", "USER", "GROUPS", "STATUS", "CA", "ISSUED BY", "AGE", "EXPIRES IN"}}
			for _, c := range all {
				rows = append(rows, []string{
					c.GetId(), c.GetUser(), orDash(strings.Join(c.GetGroups(), ",")), credentialStatus(c), c.GetCa(), orDash(c.GetIssuedBy()),
					duration.HumanDuration(time.Since(c.GetIssued().AsTime())), duration.HumanDuration(time.Until(c.GetExpires().AsTime())),
				})
			}
			return output.Table(streams.Out, rows)
		}),
	}
	cmd.Flags().StringVarP(&format, "output", "o", "", "Output format: json or yaml")
	return cmd
}

func credentialStatus(c *messages.CredentialState) string {
	switch {
	case c.GetRevoked() != nil:
		return "Revoked"
	case c.GetCaRetired():
		return "CARetired"
	}
	return "Active"
}

func newCredentialRevoke(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var user, file string
	cmd := &cobra.Command{
		Use:   "revoke (ID... | --user NAME | --file KUBECONFIG)",
		Short: "Revoke client certificates and close their connections",
		Long: templates.LongDesc(`
			Revoke client certificates. The servers reject them immediately, and end their open
			watches, exec sessions and other streams.

			--user and --file also revoke certificates that "troupe credential ls" does not list.
			Certificates that are issued for the user afterwards are valid.`),
		Example: templates.Examples(`
			# One certificate from "troupe credential ls"
			troupe credential revoke 6b1f0c2d9e8a7f34

			# Every certificate that was issued for a user
			troupe credential revoke --user ann

			# The certificate of a kubeconfig's current context
			troupe credential revoke --file leaked.kubeconfig`),
		RunE: func(cmd *cobra.Command, ids []string) error {
			requests, err := revocations(ids, user, file)
			if err != nil {
				return err
			}
			return a.WithClient(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
				for _, m := range requests {
					revoked, err := c.RevokeCredentials(ctx, m)
					if err != nil {
						return err
					}
					for _, r := range revoked {
						fmt.Fprintf(streams.Out, "credential %s of user %s revoked\n", r.GetId(), safetext.Line(r.GetUser(), safetext.MaxName))
					}
					if user != "" && len(revoked) == 0 {
						fmt.Fprintf(streams.ErrOut, "No certificate of user %q is recorded: check the spelling. Any unrecorded ones are now revoked.\n", user)
					}
				}
				return nil
			})
		},
	}
	cmd.Flags().StringVar(&user, "user", "", "Revoke every certificate that has been issued for this user name")
	cmd.Flags().StringVar(&file, "file", "", "Revoke the certificate in this kubeconfig or PEM file")
	return cmd
}

// revocations builds the requests of "credential revoke". Exactly one argument must be set.
func revocations(ids []string, user, file string) (all []*messages.RevokeCredentials, err error) {
	switch {
	case len(ids) > 0 && user == "" && file == "":
		for _, id := range ids {
			all = append(all, &messages.RevokeCredentials{Select: &messages.RevokeCredentials_Id{Id: id}})
		}
		return all, nil
	case len(ids) == 0 && user != "" && file == "":
		return append(all, &messages.RevokeCredentials{Select: &messages.RevokeCredentials_User{User: user}}), nil
	case len(ids) == 0 && user == "" && file != "":
		der, err := clientCertificateIn(file)
		if err != nil {
			return nil, fmt.Errorf("--file %s: %w", file, err)
		}
		return append(all, &messages.RevokeCredentials{Select: &messages.RevokeCredentials_Certificate{Certificate: der}}), nil
	}
	return nil, errors.New(`specify exactly one of: IDs from "troupe credential ls", --user, --file`)
}

// clientCertificateIn returns the certificate in a PEM file, or of a kubeconfig's current context.
func clientCertificateIn(file string) ([]byte, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	if der := firstCertificate(text); der != nil {
		return der, nil
	}
	config, err := clientcmd.LoadFromFile(file)
	if err == nil {
		err = clientcmdapi.MinifyConfig(config)
	}
	if err == nil {
		err = clientcmdapi.FlattenConfig(config)
	}
	if err != nil {
		return nil, fmt.Errorf("neither a PEM certificate nor a usable kubeconfig: %w", err)
	}
	for _, user := range config.AuthInfos {
		if der := firstCertificate(user.ClientCertificateData); der != nil {
			return der, nil
		}
	}
	return nil, fmt.Errorf("the context %q has no client certificate", config.CurrentContext)
}

func firstCertificate(text []byte) []byte {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			return block.Bytes
		}
	}
	return nil
}
