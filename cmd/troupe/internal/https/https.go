// Package https implements "troupe https", which configures certificates for Ingress hosts.
package https

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/sdk"
)

// The commands only read and write Secrets in kube-system: the settings, the local CA, and one
// certificate.Record with the status of each certificate. The cluster's leader issues the certificates.

// systemSecrets are the Secrets in kube-system, which hold all state of automatic HTTPS.
type systemSecrets = sdk.Objects[*corev1.Secret]

// NewCommand returns "troupe https".
func NewCommand(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "https",
		Short: "Configure and inspect the automatic TLS certificates of Ingresses and Gateways",
		Long: templates.LongDesc(`
			Each TLS host of an Ingress gets a certificate automatically, unless you supply its Secret.
			The cluster's local CA issues it until you configure an ACME CA with "troupe https acme".
			Until you run that command or "troupe https local", Troupe creates a Secret that secretName
			names only for an Ingress that names Troupe's class or has an issuer annotation.
			After either command, it also creates the missing Secrets of a Gateway's HTTPS listeners.
			The settings apply to the whole cluster.`),
	}
	subcommand := func(use, short, long string, run func(context.Context, systemSecrets, io.Writer) error) *cobra.Command {
		return &cobra.Command{Use: use, Short: short, Long: templates.LongDesc(long), Args: cobra.NoArgs, RunE: func(cmd *cobra.Command, _ []string) error {
			return withSystemSecrets(cmd.Context(), a, func(ctx context.Context, secrets systemSecrets) error { return run(ctx, secrets, streams.Out) })
		}}
	}
	setMode := func(mode certificate.Mode) func(context.Context, systemSecrets, io.Writer) error {
		return func(ctx context.Context, secrets systemSecrets, out io.Writer) error {
			return saveHTTPSSettings(ctx, secrets, out, map[string]string{certificate.KeyIssuer: string(mode)})
		}
	}
	cmd.AddCommand(
		newHTTPSACME(a, streams),
		subcommand("local", "Issue certificates from the local CA (the default)", `
			Discard the ACME settings and issue certificates from the local CA. Certificates from an
			ACME CA stay in use until their renewal is due.`, setMode(certificate.ModeLocal)),
		subcommand("off", "Stop issuing and renewing certificates", `
			Discard the ACME settings and stop issuing and renewing certificates. Existing certificates
			stay in use until they expire.`, setMode(certificate.ModeNone)),
		subcommand("status", "Show the issuer and the certificates of all namespaces", "", func(ctx context.Context, secrets systemSecrets, out io.Writer) error {
			return printHTTPSStatus(ctx, secrets, out, streams.ErrOut)
		}),
		subcommand("ca", "Print the local CA's certificate, for clients to trust", `
			Print the local CA's certificate in PEM format. The CA is created with its first certificate.
			It signs for any host that an Ingress lists, so trust it only where you trust the cluster's users.`, printLocalCA),
		subcommand("retry", "Retry failed certificates now", `
			End the backoff of all failed certificates, for example after you have opened a port.
			A wait that the CA has demanded still applies.`, retryCertificates),
	)
	return cmd
}

func withSystemSecrets(ctx context.Context, a *connection.Agent, f func(context.Context, systemSecrets) error) error {
	return a.WithClient(ctx, func(ctx context.Context, c *sdk.Client) error {
		return f(ctx, sdk.For[*corev1.Secret](c).Namespace(metav1.NamespaceSystem))
	})
}

// saveHTTPSSettings validates the settings and replaces the stored ones.
func saveHTTPSSettings(ctx context.Context, secrets systemSecrets, out io.Writer, values map[string]string) error {
	secret := certificate.NewSettingsSecret(values)
	settings, err := certificate.SettingsOf(secret)
	if err != nil {
		return fmt.Errorf("invalid settings: %w", err)
	}
	_, err = secrets.Create(ctx, secret, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		_, err = secrets.Modify(ctx, secret.Name, func(stored *corev1.Secret) error {
			stored.Data = secret.Data
			return nil
		})
	}
	if err == nil {
		printHTTPSSettings(out, settings)
	}
	return err
}

func printHTTPSSettings(out io.Writer, s certificate.Settings) {
	line := func(label, value string) {
		if value != "" {
			fmt.Fprintf(out, "%-17s%s\n", label+":", safetext.Line(value, safetext.MaxMessage))
		}
	}
	switch s.Mode {
	case certificate.ModeLocal:
		line("Issuer", `the local CA ("troupe https ca" prints its certificate)`)
	case certificate.ModeNone:
		line("Issuer", "none")
	case certificate.ModeACME:
		line("Issuer", s.ACME.Directory)
		line("Email", s.ACME.Email)
		line("EAB key ID", s.ACME.EABKeyID)
		line("Resolver", s.ACME.Resolver)
		if dns := s.ACME.DNS; len(dns.Zones) > 0 {
			line("DNS-01", strings.Join(dns.Zones, ", ")+" through "+cmp.Or(dns.Provider, dns.Server))
			line("DNS-01 by CNAME", strings.Join(dns.Delegated, ", "))
			line("DNS-01 for", cmp.Or(strings.Join(dns.Namespaces, ", "), "all namespaces"))
		}
		line("Namespace limit", fmt.Sprintf("%d in 24 hours", s.ACME.NamespaceLimit))
	}
}

func printHTTPSStatus(ctx context.Context, secrets systemSecrets, out, notes io.Writer) error {
	stored, err := secrets.Get(ctx, certificate.SettingsSecret, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		stored = nil
	} else if err != nil {
		return err
	}
	settings, err := certificate.SettingsOf(stored)
	if err != nil {
		return fmt.Errorf("the Secret kube-system/%s is invalid: %w; replace it with \"troupe https acme\" or \"troupe https local\"", certificate.SettingsSecret, err)
	}
	records, err := certificateRecords(ctx, secrets)
	if err != nil {
		return err
	}
	printHTTPSSettings(out, settings)
	if len(records) == 0 {
		return nil
	}
	rows := [][]string{{"NAMESPACE", "SECRET", "HOSTS", "STATE", "ISSUED BY", "EXPIRES", "RENEWAL", "PROBLEM"}}
	for _, r := range records {
		rows = append(rows, certificateRow(r))
	}
	fmt.Fprintln(out)
	err = output.Table(out, rows)
	for _, r := range records {
		if what := r.WaitingFor(time.Now()); what != "" {
			fmt.Fprintf(notes, "%s/%s is waiting for %s\n", r.Namespace, r.Secret, what)
		}
	}
	return err
}

func certificateRow(r *certificate.Record) []string {
	const shownHosts = 3
	hosts := strings.Join(r.Hosts[:min(len(r.Hosts), shownHosts)], ",")
	if len(r.Hosts) > shownHosts {
		hosts += fmt.Sprintf(" + %d more", len(r.Hosts)-shownHosts)
	}
	issuer, expires, renewal, problem := "<none>", "<none>", "<none>", "<none>"
	if i := r.Issued; i != nil {
		issuer, _, _ = strings.Cut(strings.TrimPrefix(i.Issuer, "https://"), "/")
		expires, renewal = i.Expires.Format(time.DateOnly), i.RenewAt.Format(time.DateOnly)
	}
	if p := r.Problem(); p != nil {
		problem = p.Message
	}
	return []string{r.Namespace, r.Secret, hosts, string(r.State()), issuer, expires, renewal, problem}
}

// certificateRecords returns the records of the desired certificates, by namespace and Secret.
func certificateRecords(ctx context.Context, secrets systemSecrets) (records []*certificate.Record, err error) {
	for s, err := range secrets.All(ctx, metav1.ListOptions{FieldSelector: "type=" + string(certificate.RecordType)}) {
		if err != nil {
			return nil, err
		}
		if r := certificate.RecordOf(s); r != nil && r.State() != certificate.StateUnused {
			records = append(records, r)
		}
	}
	slices.SortFunc(records, func(a, b *certificate.Record) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Secret, b.Secret))
	})
	return records, nil
}

func printLocalCA(ctx context.Context, secrets systemSecrets, out io.Writer) error {
	ca, err := secrets.Get(ctx, certificate.LocalCASecret, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return errors.New("the local CA does not exist yet: it is created for the first Ingress with a TLS host that no ACME CA serves")
	}
	if err == nil {
		_, err = safetext.Unwrap(out).Write(ca.Data[corev1.TLSCertKey]) // an administrator's own CA can have CRLF line endings
	}
	return err
}

// retryCertificates ends the backoff of failed certificates by clearing the failure in their records.
func retryCertificates(ctx context.Context, secrets systemSecrets, out io.Writer) error {
	records, err := certificateRecords(ctx, secrets)
	if err != nil {
		return err
	}
	records = slices.DeleteFunc(records, func(r *certificate.Record) bool { return r.Failure == nil })
	if len(records) == 0 {
		fmt.Fprintln(out, "no certificate is waiting for a retry")
	}
	for _, r := range records {
		if r.Failure.MustWait(time.Now()) {
			fmt.Fprintf(out, "%s/%s not retried: the CA demands a wait until %s\n", r.Namespace, r.Secret, r.Failure.RetryAt.UTC().Format(time.RFC3339))
			continue
		}
		_, err := secrets.Modify(ctx, certificate.RecordName(r.Namespace, r.Secret), func(stored *corev1.Secret) error {
			if current := certificate.RecordOf(stored); current != nil && !current.Failure.MustWait(time.Now()) {
				current.Failure = nil
				stored.Data = current.Store(stored).Data
			}
			return nil
		})
		if err != nil && !apierrors.IsNotFound(err) {
			return err
		}
		fmt.Fprintf(out, "%s/%s retried\n", r.Namespace, r.Secret)
	}
	return nil
}
