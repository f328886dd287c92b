package https

import (
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

// acmeDirectories are the short names that --directory accepts.
var acmeDirectories = map[string]string{
	"letsencrypt":         certificate.LetsEncrypt,
	"letsencrypt-staging": "https://acme-staging-v02.api.letsencrypt.org/directory",
}

// acmeFlags map to the keys of the settings. Secret values are read from files, which keeps
// them out of the shell's history.
var acmeFlags = []struct {
	key   string
	file  bool // the flag is --KEY-file, and names a file with the value
	usage string
}{
	{certificate.KeyDirectory, false, "URL of the CA's ACME directory, or letsencrypt or letsencrypt-staging (required)"},
	{certificate.KeyEmail, false, "Contact address for the account"},
	{certificate.KeyEABKeyID, false, "Key ID for external account binding, if the CA requires it"},
	{certificate.KeyEABKey, true, "File with the base64 HMAC key for external account binding"},
	{certificate.KeyCABundle, true, "PEM file with the CA that signs a private ACME server's own TLS certificate"},
	{certificate.KeyResolver, false, "DNS server, as HOST[:PORT], through which the leader checks that a host leads to the cluster (default the leader's resolvers)"},
	{certificate.KeyDNSProvider, false, "DNS provider whose API Troupe uses for DNS-01: " + strings.Join(certificate.DNSProviders, ", ")},
	{certificate.KeyDNSToken, true, "File with the DNS provider's API token"},
	{certificate.KeyDNSDelegated, false, "Comma-separated domains outside --dns-zones whose hosts use DNS-01 through a CNAME at _acme-challenge"},
	{certificate.KeyDNSServer, false, "Primary DNS server, as HOST[:PORT], that accepts RFC 2136 updates for DNS-01"},
	{certificate.KeyDNSZones, false, "Comma-separated zones at the DNS provider or server; their hosts are validated by DNS-01, all others by HTTP-01"},
	{certificate.KeyDNSNamespaces, false, "Comma-separated namespaces that may use DNS-01 (default all)"},
	{certificate.KeyTSIGName, false, "Name of the TSIG key that signs the updates"},
	{certificate.KeyTSIGAlgorithm, false, "Algorithm of the TSIG key (default " + certificate.DefaultTSIGAlgorithm + ")"},
	{certificate.KeyTSIGSecret, true, "File with the TSIG key's base64 secret"},
}

func newHTTPSACME(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var agree bool
	var limit int
	flagValues := make([]string, len(acmeFlags))
	cmd := &cobra.Command{
		Use:   "acme --directory URL --agree-to-terms",
		Short: "Obtain certificates from an ACME CA, such as Let's Encrypt",
		Long: templates.LongDesc(`
			Obtain all certificates from an ACME CA, and replace those from the local CA or from another
			directory. The command replaces all previous settings. The CA is first contacted when an
			Ingress needs a certificate; "troupe https status" shows the results.

			HTTP-01 requires that the CA can reach port 80 of each host. Wildcard hosts and private
			networks need DNS-01, which uses Cloudflare's API or RFC 2136 updates. DNS-01 also works
			behind any proxy or tunnel.`),
		Example: templates.Examples(`
			# Use Let's Encrypt
			troupe https acme --directory letsencrypt --email admin@example.org --agree-to-terms

			# Use DNS-01 for a zone at Cloudflare
			troupe https acme --directory letsencrypt --agree-to-terms \
			--dns-provider cloudflare --dns-zones example.org --dns-token-file token.txt

			# Use a private CA, and DNS-01 for the hosts in example.org
			troupe https acme --directory https://ca.example.org/acme/directory --ca-bundle-file root.pem --agree-to-terms \
			--dns-server ns1.example.org --dns-zones example.org --tsig-name troupe --tsig-secret-file tsig.txt`),
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			values := map[string]string{
				certificate.KeyIssuer: string(certificate.ModeACME), certificate.KeyAgreeToTerms: strconv.FormatBool(agree), certificate.KeyNamespaceLimit: strconv.Itoa(limit),
			}
			for i, flag := range acmeFlags {
				values[flag.key] = flagValues[i]
				if flag.file && flagValues[i] != "" {
					if values[flag.key], err = readSettingFile(flagValues[i]); err != nil {
						return fmt.Errorf("--%s-file: %w", flag.key, err)
					}
				}
			}
			if url, ok := acmeDirectories[values[certificate.KeyDirectory]]; ok {
				values[certificate.KeyDirectory] = url
			}
			return withSystemSecrets(cmd.Context(), a, func(ctx context.Context, secrets systemSecrets) error {
				return saveHTTPSSettings(ctx, secrets, streams.Out, values)
			})
		},
	}
	for i, flag := range acmeFlags {
		name := flag.key
		if flag.file {
			name += "-file"
		}
		cmd.Flags().StringVar(&flagValues[i], name, "", flag.usage)
	}
	cmd.Flags().BoolVar(&agree, certificate.KeyAgreeToTerms, false, "Agree to the CA's terms of service (required)")
	cmd.Flags().IntVar(&limit, certificate.KeyNamespaceLimit, certificate.DefaultNamespaceLimit, "Orders that one namespace may place in 24 hours, not counting renewals")
	return cmd
}

func readSettingFile(path string) (string, error) {
	const limit = 512 << 10
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, limit+1))
	switch {
	case err != nil:
		return "", err
	case len(data) == 0 || len(data) > limit:
		return "", fmt.Errorf("%s is empty or larger than 512 KiB", path)
	}
	data, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), data) // Windows also saves UTF-16
	return string(data), err
}
