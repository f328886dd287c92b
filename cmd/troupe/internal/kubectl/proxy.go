package kubectl

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	proxycmd "k8s.io/kubectl/pkg/cmd/proxy"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/proxy"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

// NewProxy is kubectl's proxy with a different transport: kubectl's cannot send upgraded requests, such
// as port-forward, to a unix socket.
func NewProxy(a *connection.Agent, f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := proxycmd.NewCmdProxy(f, streams)
	flags := cmd.Flags()
	for _, name := range []string{"keepalive", "append-server-path"} {
		cmdutil.CheckErr(flags.MarkDeprecated(name, "it has no effect in troupe"))
	}
	flagValue := func(name string) string { return flags.Lookup(name).Value.String() }
	cmd.Args = cobra.NoArgs
	cmd.Run = nil
	cmd.RunE = func(*cobra.Command, []string) error {
		if flags.Changed("port") && flagValue("unix-socket") != "" {
			return fmt.Errorf("--port and --unix-socket cannot be used together")
		}
		handler, err := ProxyHandler(a, flagValue)
		if err != nil {
			return err
		}
		if err := a.Check(); err != nil {
			return err
		}
		var l net.Listener
		if path := flagValue("unix-socket"); path != "" {
			l, err = (&proxy.Server{}).ListenUnix(path)
		} else {
			port, _ := flags.GetInt("port") // kubectl defines the flag as an int
			l, err = (&proxy.Server{}).Listen(flagValue("address"), port)
		}
		if err != nil {
			return err
		}
		fmt.Fprintf(streams.Out, "Starting to serve on %s\n", l.Addr())
		server := http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}
		return server.Serve(l)
	}
	return cmd
}

// ProxyHandler returns the handler of "troupe proxy". flag returns the value of a flag by name.
func ProxyHandler(a *connection.Agent, flag func(name string) string) (http.Handler, error) {
	upstream, _, err := a.ReverseProxy("/")
	if err != nil {
		return nil, err
	}
	upstream.FlushInterval = -1 // do not buffer watch events
	var api http.Handler = upstream
	if flag("disable-filter") != "true" {
		filter := &proxy.FilterServer{}
		for name, into := range map[string]*[]*regexp.Regexp{
			"accept-paths": &filter.AcceptPaths, "reject-paths": &filter.RejectPaths,
			"accept-hosts": &filter.AcceptHosts, "reject-methods": &filter.RejectMethods,
		} {
			if *into, err = proxy.MakeRegexpArray(flag(name)); err != nil {
				return nil, fmt.Errorf("--%s: %w", name, err)
			}
		}
		api = filter.HandlerFor(api)
	}
	slashed := func(prefix string) string { return strings.TrimSuffix(prefix, "/") + "/" }
	apiPrefix, staticPrefix := slashed(flag("api-prefix")), slashed(flag("www-prefix"))
	if !strings.HasPrefix(apiPrefix, "/api") { // /api is part of the upstream path
		api = http.StripPrefix(strings.TrimSuffix(apiPrefix, "/"), api)
	}
	dir := flag("www")
	if dir != "" {
		if _, err := os.ReadDir(dir); err != nil {
			return nil, fmt.Errorf("--www: %w", err)
		}
	}
	static := http.StripPrefix(staticPrefix, http.FileServer(http.Dir(dir)))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isAPI := strings.HasPrefix(r.URL.Path, apiPrefix)
		isFile := dir != "" && strings.HasPrefix(r.URL.Path, staticPrefix)
		switch { // the longer prefix wins
		case isFile && (!isAPI || len(staticPrefix) > len(apiPrefix)):
			static.ServeHTTP(w, r)
		case isAPI:
			api.ServeHTTP(w, r)
		default:
			http.NotFound(w, r)
		}
	}), nil
}
