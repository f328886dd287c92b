package inspect

import (
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

// dashboardPath is the dashboard's URL path on the agent.
const dashboardPath = "/dashboard/"

// NewDashboard returns "troupe dashboard".
func NewDashboard(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var port int
	var open bool
	cmd := &cobra.Command{
		Use:   "dashboard",
		Short: "Serve the read-only web dashboard on localhost",
		Long: templates.LongDesc(`
			Serve the agent's dashboard on 127.0.0.1 and print its URL.

			The dashboard is read-only. It shows current problems, nodes, objects and actors. The URL
			contains a random key: any local user who has the URL can read the dashboard until this
			command exits. With -n, the URL opens the overview of that namespace.`),
		Example: templates.Examples(`
			# Print the URL and serve until Ctrl-C
			troupe dashboard

			# Also open the dashboard in your browser
			troupe dashboard --open`),
		Args:              cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			key := strings.ToLower(rand.Text())
			h, err := DashboardHandler(a, key)
			if err != nil {
				return err
			}
			l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
			if err != nil {
				return fmt.Errorf("--port %d: %w", port, err)
			}
			pageURL := fmt.Sprintf("http://%s/%s/", l.Addr(), key)
			if namespace := namespaceFlag(cmd); namespace != "" {
				pageURL += "?ns=" + url.QueryEscape(namespace)
			}
			fmt.Fprintf(streams.Out, "%s\n", pageURL)
			if open {
				go func() { // the command may block until the browser exits
					browser := browserCommand(pageURL)
					if err := browser.Run(); err != nil {
						fmt.Fprintf(streams.ErrOut, "--open: %s: %v\n", browser.Args[0], err)
					}
				}()
			}
			server := http.Server{Handler: h, ReadHeaderTimeout: time.Minute}
			return server.Serve(l)
		},
	}
	cmd.Flags().IntVar(&port, "port", 0, "Port to listen on at 127.0.0.1; 0 picks a free port")
	cmd.Flags().BoolVar(&open, "open", false, "Open the dashboard in your browser")
	cmd.AddCommand(newDashboardLink(a, streams))
	return cmd
}

// DashboardHandler proxies the agent's dashboard below the secret path /key/, because every local user
// and every web page can reach a loopback port.
func DashboardHandler(a *connection.Agent, key string) (http.Handler, error) {
	if err := a.Check(); err != nil {
		return nil, err
	}
	proxy, upstreamURL, err := a.ReverseProxy(dashboardPath)
	if err != nil {
		return nil, err
	}
	c := http.Client{Transport: proxy.Transport}
	response, err := c.Get(upstreamURL.String())
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(io.LimitReader(response.Body, 1000)) // a partial body is enough for the error
		return nil, fmt.Errorf("cannot load the dashboard from the agent: %s: %s", response.Status, strings.TrimSpace(string(body)))
	}
	mux := http.NewServeMux()
	mux.Handle("GET /"+key+"/", http.StripPrefix("/"+key, proxy))
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "not found: use the full URL that \"troupe dashboard\" printed", http.StatusNotFound)
	})
	return mux, nil
}

// browserCommand returns the command that opens page in the default browser.
func browserCommand(page string) *exec.Cmd {
	switch runtime.GOOS {
	case "darwin":
		return exec.Command("open", page)
	case "windows":
		return exec.Command("rundll32", "url.dll,FileProtocolHandler", page)
	}
	return exec.Command("xdg-open", page)
}
