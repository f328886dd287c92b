package notify

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

type addOptions struct{ urlFile, tokenFile, format, minSeverity, dashboardURL, interval string }

func newAdd(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var o addOptions
	cmd := &cobra.Command{
		Use:   "add NAME (URL | --url-file FILE)",
		Short: "Add a destination",
		Long: templates.LongDesc(`
			Add a destination. Its URL is stored in a Secret. Use --url-file to keep the URL out of
			the shell's history.

			A destination with the format ping gets no messages, but a GET request at each interval. Use it
			with a monitoring service that alerts you when the requests stop.`),
		Example: templates.Examples(`
			# Post JSON to a webhook
			troupe notify add ops https://example.org/hook

			# Send only errors to Slack
			troupe notify add chat --format slack --min-severity error --url-file slack-url.txt

			# Let an outside service notice when the whole cluster is down
			troupe notify add alive https://example.org/ping/1234 --format ping`),
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			secret, err := o.secret(args, streams.In)
			if err != nil {
				return err
			}
			c, err := newClient(a)
			if err != nil {
				return err
			}
			if _, err := c.deliveryStates(cmd.Context()); err != nil { // an older agent would store the Secret and ignore it
				return err
			}
			if _, err := c.secrets.Create(cmd.Context(), secret, metav1.CreateOptions{}); apierrors.IsAlreadyExists(err) {
				return fmt.Errorf(`destination %[1]s already exists: choose another name, or run "troupe notify rm %[1]s" first`, args[0])
			} else if err != nil {
				return err
			}
			fmt.Fprintf(streams.Out, "destination %s added\n", args[0])
			fmt.Fprintf(streams.ErrOut, "Check it with \"troupe notify test %s\".\n", args[0])
			return nil
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&o.urlFile, "url-file", "", "File with the URL, or - for standard input")
	flags.StringVar(&o.tokenFile, "token-file", "", "File with a bearer token for the destination, or - for standard input")
	flags.StringVar(&o.format, notify.KeyFormat, notify.JSON, "Format of the requests: "+strings.Join(notify.Formats, ", "))
	flags.StringVar(&o.minSeverity, notify.KeyMinSeverity, "", "Lowest severity to send: warning or error (default warning)")
	flags.StringVar(&o.dashboardURL, notify.KeyDashboardURL, "", "URL of the published dashboard, such as https://troupe.example.org, for links in messages")
	flags.StringVar(&o.interval, notify.KeyInterval, "", "Time between the requests of the format ping (default 1m)")
	return cmd
}

// secret builds and validates the Secret that stores the destination. args are NAME and an optional URL.
func (o addOptions) secret(args []string, stdin io.Reader) (_ *corev1.Secret, err error) {
	if err := notify.CheckName(args[0]); err != nil {
		return nil, err
	}
	values := map[string]string{notify.KeyFormat: o.format, notify.KeyMinSeverity: o.minSeverity, notify.KeyDashboardURL: o.dashboardURL, notify.KeyInterval: o.interval}
	switch {
	case (len(args) == 2) == (o.urlFile != ""): // both or neither
		return nil, errors.New("specify either a URL or --url-file")
	case o.urlFile == "-" && o.tokenFile == "-":
		return nil, errors.New("only one of --url-file and --token-file can read standard input")
	case len(args) == 2:
		values[notify.KeyURL] = args[1]
	default:
		if values[notify.KeyURL], err = readSecretValue(o.urlFile, stdin); err != nil {
			return nil, fmt.Errorf("--url-file: %w", err)
		}
	}
	if o.tokenFile != "" {
		if values[notify.KeyToken], err = readSecretValue(o.tokenFile, stdin); err != nil {
			return nil, fmt.Errorf("--token-file: %w", err)
		}
	}
	secret := notify.NewSecret(args[0], values)
	if _, err := notify.DestinationOf(secret); err != nil {
		return nil, fmt.Errorf("destination %s: %w", args[0], err)
	}
	return secret, nil
}

func readSecretValue(path string, from io.Reader) (string, error) {
	const limit = 16 << 10
	if path != "-" {
		f, err := os.Open(path)
		if failed, ok := errors.AsType[*fs.PathError](err); ok {
			err = failed.Err // path may be the secret itself, by mistake
		}
		if err != nil {
			return "", err
		}
		defer f.Close()
		from = f
	}
	decoded := transform.NewReader(from, unicode.BOMOverride(transform.Nop)) // Windows also saves UTF-16
	data, err := io.ReadAll(io.LimitReader(decoded, limit+1))
	value := strings.TrimSpace(string(data))
	if err == nil && (value == "" || len(data) > limit) {
		err = errors.New("the input is empty or larger than 16 KiB")
	}
	return value, err
}
