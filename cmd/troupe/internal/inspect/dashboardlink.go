package inspect

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	clientcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/dashboardlink"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

func newDashboardLink(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "link URL",
		Short: "Print a link that signs a browser in to the published dashboard",
		Long: templates.LongDesc(`
			Print a link that signs a browser in to the dashboard that is published at URL.

			The link works once, within 10 minutes. Its session has your permissions, but can only read
			the dashboard. It ends after 12 hours, or when your credential expires or is revoked.`),
		Example: templates.Examples(`
			# Sign in as yourself
			troupe dashboard link https://troupe.example.org

			# As an administrator, create a link with another user's permissions
			troupe dashboard link https://troupe.example.org --as ann`),
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return errors.New("specify the URL at which the dashboard is published, such as https://troupe.example.org")
			}
			return nil
		},
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			base, err := dashboardBase(args[0])
			if err != nil {
				return err
			}
			link, err := requestDashboardLink(cmd.Context(), a)
			if err != nil {
				return err
			}
			fmt.Fprintf(streams.Out, "%s%s#%s\n", base, link.Path, link.Code)
			fmt.Fprintf(streams.ErrOut, "This link signs one browser in as %q. It expires in %d minutes.\n", link.User, link.ValidSeconds/60)
			if sharesCookies(base) {
				fmt.Fprintln(streams.ErrOut, sharedCookieWarning)
			}
			return nil
		},
	}
}

// dashboardBase returns the part of a URL that precedes the dashboard's path.
func dashboardBase(text string) (string, error) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "https" || u.Hostname() == "" {
		return "", fmt.Errorf("invalid dashboard URL %q: use an HTTPS URL such as https://troupe.example.org", text)
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); u.Port() != "" && (err != nil || port == 0) {
		return "", fmt.Errorf("invalid dashboard URL %q: the port must be between 1 and 65535", text)
	}
	prefix, _, _ := strings.Cut(u.EscapedPath()+"/", dashboardPath)
	return "https://" + u.Host + strings.TrimRight(prefix, "/"), nil
}

const sharedCookieWarning = `Warning: browsers send the session cookie to every port of this host, where another user's Ingress or Service could receive it. ` +
	`Publish the dashboard under a host name of its own, or use "troupe dashboard".`

// sharesCookies reports whether a dashboard URL bypasses the ingress's host ownership: it has another
// port than 443, or an IP address, for which any namespace can add rules.
func sharesCookies(base string) bool {
	u, err := url.Parse(base)
	if err != nil {
		return true
	}
	otherPort := u.Port() != "" && u.Port() != "443"
	return otherPort || net.ParseIP(u.Hostname()) != nil
}

func requestDashboardLink(ctx context.Context, a *connection.Agent) (link dashboardlink.Link, err error) {
	if err := a.Check(); err != nil {
		return link, err
	}
	config, err := a.ToRESTConfig()
	if err != nil {
		return link, err
	}
	client, err := clientcorev1.NewForConfig(config)
	if err != nil {
		return link, err
	}
	result := client.RESTClient().Post().AbsPath(dashboardlink.Path).Do(ctx)
	body, err := result.Raw()
	if apierrors.IsNotFound(err) {
		return link, errors.New(`the server does not support sign-in links: upgrade it, or use "troupe dashboard"`)
	} else if err != nil {
		return link, result.Error() // which has the server's message
	}
	err = json.Unmarshal(body, &link)
	return link, err
}
