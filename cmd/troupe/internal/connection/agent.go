// Package connection connects a command to the local agent's socket or to a remote cluster. It
// owns the global flags that select the target, and provides the REST and gRPC clients.
package connection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/net/proxy"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/restmapper"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/kubectl/pkg/util/term"
	"k8s.io/streaming/pkg/httpstream"

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/internal/redirect"
)

// socketURL is the placeholder base URL of requests to the agent's socket.
const socketURL = "http://troupe"

// Agent is the local or remote agent that a command connects to. It takes the place of kubectl's
// ConfigFlags.
type Agent struct {
	Socket, namespace, timeout string    // --socket, --namespace and --request-timeout
	Credential                 string    // the kubeconfig file of --credential
	Node                       string    // gRPC calls are forwarded to this node, if set
	At                         time.Time // REST requests read the state as of this time, if set
	ReportSlowRequests         bool      // a request that takes long causes a message
	warnings                   *printers.WarningPrinter
	errOut                     io.Writer

	kube        kubeFlags
	scope       Scope
	defaultDirs agentdirs.Dirs // show whether this host has an agent

	selectOnce   sync.Once // sets selected and selectionErr
	selected     target
	selectionErr error
	warnOnce     sync.Once // prints selected.warning

	leaderWaitExpired atomic.Bool

	discoveryOnce sync.Once
	discovery     discovery.CachedDiscoveryInterface
	discoveryErr  error
}

var _ genericclioptions.RESTClientGetter = (*Agent)(nil)

// New adds the global connection flags to root, and returns the Agent that they configure.
func New(root *cobra.Command, errOut io.Writer) *Agent {
	a := &Agent{
		defaultDirs: agentdirs.Dirs{Data: agentdirs.DataDir, Run: agentdirs.RunDir},
		errOut:      errOut,
		warnings:    printers.NewWarningPrinter(errOut, printers.WarningPrinterOptions{Color: term.AllowsColorOutput(errOut)}),
	}
	a.kube.register(root)
	a.registerProxy()
	flags := root.PersistentFlags()
	flags.StringVar(&a.Socket, "socket", defaultSocket(), "Path of the local agent's unix socket; can also be set with TROUPE_SOCKET")
	flags.StringVar(&a.Credential, "credential", os.Getenv("TROUPE_CREDENTIAL"), "Kubeconfig file from \"troupe credential create\", to connect to a remote cluster; can also be set with TROUPE_CREDENTIAL")
	flags.StringVarP(&a.namespace, "namespace", "n", "", "Namespace for this request; TROUPE_NAMESPACE sets the default")
	flags.StringVar(&a.timeout, "request-timeout", "0", "Timeout for a single API request, such as 1s or 2m; 0 means no timeout")
	return a
}

// NoAgentError reports that the agent's socket cannot be reached.
type NoAgentError struct {
	socket string
	cause  error
	hint   string // advice about kubeconfigs; can be empty
}

func (e NoAgentError) Error() string {
	if !CanRunAgent && e.hint != "" {
		return `no cluster is configured: run "troupe kubeconfig" on a server, save the output as ~/.kube/config or name it in KUBECONFIG (` + strings.TrimPrefix(e.hint, noRemoteHint) + ")"
	}
	text := fmt.Sprintf("no agent answers at %s: start one with \"troupe up\", or specify another socket with --socket or TROUPE_SOCKET", e.socket)
	if errors.Is(e.cause, os.ErrPermission) {
		text = fmt.Sprintf("permission denied on the agent's socket %s: run the command as root", e.socket)
	}
	if e.hint != "" {
		text += "; " + e.hint
	}
	return text
}

// Unwrap returns the dial error.
func (e NoAgentError) Unwrap() error { return e.cause }

// dial connects to the command's target, whatever the network and address are.
func (a *Agent) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	t, err := a.target()
	if err != nil {
		return nil, err
	}
	if t.warning != "" {
		a.warnOnce.Do(func() { a.warnings.Print(t.warning) })
	}
	if t.remote != nil {
		return t.remote.dial(ctx)
	}
	if !CanRunAgent && t.hint != "" { // neither a kubeconfig nor --socket names a target
		return nil, NoAgentError{a.Socket, os.ErrNotExist, t.hint}
	}
	var d net.Dialer
	c, err := d.DialContext(ctx, "unix", a.Socket)
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, os.ErrPermission) {
		return nil, NoAgentError{a.Socket, err, t.hint}
	}
	return c, err
}

// Check returns an error if the command's target cannot be used.
func (a *Agent) Check() error {
	if t, err := a.target(); err == nil && t.remote != nil {
		defer a.awaitResponse()()
		return t.remote.verify()
	}
	c, err := a.dial(context.Background(), "", "")
	if err != nil {
		return err
	}
	return c.Close()
}

// ToRESTConfig implements [genericclioptions.RESTClientGetter].
func (a *Agent) ToRESTConfig() (*rest.Config, error) {
	t, err := a.target()
	if err != nil {
		return nil, err
	}
	var c *rest.Config
	if t.remote != nil {
		c = rest.CopyConfig(t.remote.context.config)
	} else if c, err = a.socketConfig(); err != nil {
		return nil, err
	}
	c.Dial, c.Proxy = a.dial, a.proxy
	c.Wrap(redirect.Guard)
	c.Wrap(func(rt http.RoundTripper) http.RoundTripper { return webSocketOnly{rt} })
	c.Wrap(func(rt http.RoundTripper) http.RoundTripper { return slowRequestTransport{rt, a} })
	c.Wrap(func(rt http.RoundTripper) http.RoundTripper {
		return electionTransport{rt, &a.leaderWaitExpired, a.awaitLeader}
	})
	if !a.At.IsZero() {
		c.Wrap(func(rt http.RoundTripper) http.RoundTripper { return pastTimeTransport{rt, a.At} })
	}
	return c, nil
}

// socketConfig returns the client settings for the agent's socket.
func (a *Agent) socketConfig() (*rest.Config, error) {
	as, err := a.kube.impersonation()
	if err != nil {
		return nil, err
	}
	if flag := a.kube.firstGiven("as-group", "as-uid", "as-user-extra"); flag != "" && as.UserName == "" {
		return nil, fmt.Errorf("--%s requires --as", flag)
	}
	c := &rest.Config{
		Host:               socketURL,
		BearerToken:        a.kube.overrides.AuthInfo.Token,
		Impersonate:        as,
		DisableCompression: a.kube.overrides.ClusterInfo.DisableCompression,
	}
	return c, a.configure(c)
}

// configure applies the settings that are the same for every target.
func (a *Agent) configure(c *rest.Config) (err error) {
	c.UserAgent = "troupe/" + build.Version()
	c.QPS = -1 // the agent throttles its clients
	if c.Timeout, err = clientcmd.ParseTimeout(cmp.Or(a.timeout, "0")); err != nil {
		return fmt.Errorf("--request-timeout %s: %w", a.timeout, err)
	}
	return nil
}

// ReverseProxy returns a proxy to the command's target that adds the command's credentials. It
// forwards requests to the returned URL, which is path on the target.
func (a *Agent) ReverseProxy(path string) (*httputil.ReverseProxy, *url.URL, error) {
	c, err := a.ToRESTConfig()
	if err != nil {
		return nil, nil, err
	}
	c.Proxy = noProxy
	c.DisableCompression = true
	c.NextProtos = []string{"http/1.1"} // HTTP/2 cannot upgrade a connection
	base, _, err := rest.DefaultServerUrlFor(c)
	if err != nil {
		return nil, nil, err
	}
	base.Path = cmp.Or(base.Path, "/")
	transport, err := rest.TransportFor(c)
	to := base.JoinPath(path)
	return &httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(to) },
		Transport: transport,
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, err.Error(), http.StatusBadGateway)
		},
	}, to, err
}

// proxyScheme is the URL scheme of a pseudo-proxy whose dialer is [Agent.dial].
const proxyScheme = "troupe"

// proxy routes WebSockets through proxyScheme, because client-go's WebSocket transport honours
// rest.Config.Proxy but not Dial. Other requests use Dial and ignore HTTP_PROXY.
func (a *Agent) proxy(r *http.Request) (*url.URL, error) {
	if r.Header.Get("Upgrade") == "" {
		return nil, nil
	}
	return &url.URL{Scheme: proxyScheme, Path: a.Socket}, nil
}

// registerProxy registers the dialer for proxyScheme.
func (a *Agent) registerProxy() {
	proxy.RegisterDialerType(proxyScheme, func(*url.URL, proxy.Dialer) (proxy.Dialer, error) { return dialer(a.dial), nil })
}

type dialer func(ctx context.Context, network, address string) (net.Conn, error)

// Dial implements [proxy.Dialer].
func (d dialer) Dial(network, address string) (net.Conn, error) {
	return d(context.Background(), network, address)
}

// DialContext implements [proxy.ContextDialer].
func (d dialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return d(ctx, network, address)
}

// webSocketOnly disables kubectl's fallback to SPDY after a rejected upgrade. SPDY cannot reach the
// socket, and its error would hide the server's.
type webSocketOnly struct{ http.RoundTripper }

// RoundTrip implements [http.RoundTripper].
func (w webSocketOnly) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := w.RoundTripper.RoundTrip(r)
	if refused, ok := errors.AsType[*httpstream.UpgradeFailureError](err); ok {
		err = refused.Cause
	}
	return resp, err
}

// ToDiscoveryClient implements [genericclioptions.RESTClientGetter].
func (a *Agent) ToDiscoveryClient() (discovery.CachedDiscoveryInterface, error) {
	a.discoveryOnce.Do(func() {
		a.discoveryErr = a.Check()
		if a.discoveryErr != nil {
			return
		}
		var c *rest.Config
		c, a.discoveryErr = a.ToRESTConfig()
		if a.discoveryErr != nil {
			return
		}
		var d *discovery.DiscoveryClient
		d, a.discoveryErr = discovery.NewDiscoveryClientForConfig(c)
		if a.discoveryErr == nil {
			a.discovery = sortedDiscovery{memory.NewMemCacheClient(d)}
		}
	})
	return a.discovery, a.discoveryErr
}

// ToRESTMapper implements [genericclioptions.RESTClientGetter].
func (a *Agent) ToRESTMapper() (meta.RESTMapper, error) {
	d, err := a.ToDiscoveryClient()
	if err != nil {
		return nil, err
	}
	return restmapper.NewShortcutExpander(restmapper.NewDeferredDiscoveryRESTMapper(d), d, a.warnings.Print), nil
}

// ToRawKubeConfigLoader implements [genericclioptions.RESTClientGetter].
// kubectl's commands ask it for the namespace.
func (a *Agent) ToRawKubeConfigLoader() clientcmd.ClientConfig {
	t, _ := a.target() // an error is reported when the command connects
	c := clientcmdapi.NewConfig()
	c.Clusters["troupe"] = &clientcmdapi.Cluster{Server: socketURL}
	c.Contexts["troupe"] = &clientcmdapi.Context{Cluster: "troupe", Namespace: cmp.Or(os.Getenv("TROUPE_NAMESPACE"), t.namespace)}
	c.CurrentContext = "troupe"
	o := &clientcmd.ConfigOverrides{}
	o.Context.Namespace = a.namespace
	return clientcmd.NewDefaultClientConfig(*c, o)
}

// AddNodeFlag adds --node, for commands that query one node's agent.
func (a *Agent) AddNodeFlag(flags *pflag.FlagSet) {
	flags.StringVar(&a.Node, "node", "", "Send the request to this node's agent (default the agent that the command connects to)")
}

// sortedDiscovery sorts resources by API group, with the core group first. client-go's order is random,
// which would reorder the output of "get all".
type sortedDiscovery struct {
	discovery.CachedDiscoveryInterface
}

// ServerGroupsAndResources implements [discovery.DiscoveryInterface].
func (d sortedDiscovery) ServerGroupsAndResources() ([]*metav1.APIGroup, []*metav1.APIResourceList, error) {
	groups, resources, err := d.CachedDiscoveryInterface.ServerGroupsAndResources()
	// Only the core group's version, "v1", has no slash.
	slices.SortFunc(resources, func(a, b *metav1.APIResourceList) int {
		return cmp.Or(cmp.Compare(strings.Count(a.GroupVersion, "/"), strings.Count(b.GroupVersion, "/")), cmp.Compare(a.GroupVersion, b.GroupVersion))
	})
	return groups, resources, err
}

// defaultSocket returns the default of --socket.
func defaultSocket() string {
	return cmp.Or(os.Getenv("TROUPE_SOCKET"), agentdirs.Dirs{Run: agentdirs.RunDir}.Socket())
}

// pastTimeTransport requests objects as they were at a past time.
type pastTimeTransport struct {
	http.RoundTripper
	at time.Time
}

// RoundTrip implements [http.RoundTripper].
func (t pastTimeTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Troupe-At", t.at.UTC().Format(time.RFC3339Nano))
	return t.RoundTripper.RoundTrip(r)
}
