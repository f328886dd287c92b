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
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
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

	"github.com/troupe-sh/troupe/cmd/internal/build"
	"github.com/troupe-sh/troupe/cmd/internal/place"
)

// host stands in URLs for the agent behind the socket.
const host = "http://troupe"

// Agent is the one that a command talks to. It gives kubectl's commands their
// connection, as a kubeconfig does elsewhere.
type Agent struct {
	Socket, namespace, timeout string
	Credential                 string    // the kubeconfig file of --credential
	Node                       string    // whose agent is asked; empty: whoever answers
	At                         time.Time // of the past that is asked for; zero: the present
	warnings                   *printers.WarningPrinter

	kube        kubeFlags
	scope       Scope
	defaultDirs place.Dirs // show whether this host has an agent

	selection    sync.Once // sets selected and selectionErr
	selected     target
	selectionErr error
	warned       sync.Once

	once      sync.Once
	discovery discovery.CachedDiscoveryInterface
	err       error
}

var _ genericclioptions.RESTClientGetter = (*Agent)(nil)

// New adds the global connection flags to root, and returns the Agent that they configure.
func New(root *cobra.Command, errOut io.Writer) *Agent {
	a := &Agent{
		defaultDirs: place.Dirs{Data: place.DataDir, Run: place.RunDir},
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

// NoAgentError says that nothing answers at the socket, and what to do.
type NoAgentError struct {
	socket string
	cause  error
	hint   string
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
	if t.remote != nil {
		return t.remote.dial(ctx)
	}
	if t.warning != "" {
		a.warned.Do(func() { a.warnings.Print(t.warning) })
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
	c.Wrap(func(rt http.RoundTripper) http.RoundTripper { return webSocketOnly{rt} })
	if !a.At.IsZero() {
		c.Wrap(func(rt http.RoundTripper) http.RoundTripper { return then{rt, a.At} })
	}
	return c, nil
}

// socketConfig returns the client settings for the agent's socket.
func (a *Agent) socketConfig() (*rest.Config, error) {
	as, err := a.kube.impersonation()
	if err != nil {
		return nil, err
	}
	if flag := a.kube.given("as-group", "as-uid", "as-user-extra"); flag != "" && as.UserName == "" {
		return nil, fmt.Errorf("--%s requires --as", flag)
	}
	c := &rest.Config{
		Host:               host,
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

// ProxyTransport returns the base URL and the transport of a reverse proxy to the command's target.
// The transport adds the command's credentials.
func (a *Agent) ProxyTransport() (*url.URL, http.RoundTripper, error) {
	c, err := a.ToRESTConfig()
	if err != nil {
		return nil, nil, err
	}
	c.Proxy, c.DisableCompression = noProxy, true
	c.NextProtos = []string{"http/1.1"} // HTTP/2 cannot upgrade a connection
	base, _, err := rest.DefaultServerUrlFor(c)
	if err != nil {
		return nil, nil, err
	}
	base.Path = cmp.Or(base.Path, "/")
	transport, err := rest.TransportFor(c)
	return base, transport, err
}

// byProxy is the scheme of the proxy that WebSockets take to the socket.
const byProxy = "troupe"

// proxy leads WebSockets to the agent: what kubectl's commands open them with
// asks for a proxy, but not for a way to dial. All else has Dial, whatever
// HTTP_PROXY says.
func (a *Agent) proxy(r *http.Request) (*url.URL, error) {
	if r.Header.Get("Upgrade") == "" {
		return nil, nil
	}
	return &url.URL{Scheme: byProxy, Path: a.Socket}, nil
}

// registerProxy makes byProxy known to those who dial through proxies.
func (a *Agent) registerProxy() {
	proxy.RegisterDialerType(byProxy, func(*url.URL, proxy.Dialer) (proxy.Dialer, error) { return dialer(a.dial), nil })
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

// webSocketOnly makes a refusal final: kubectl's commands would try SPDY next,
// which has no way to the socket, and tell of that.
type webSocketOnly struct{ http.RoundTripper }

// RoundTrip implements [http.RoundTripper].
func (w webSocketOnly) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := w.RoundTripper.RoundTrip(r)
	var refused *httpstream.UpgradeFailureError
	if errors.As(err, &refused) {
		err = refused.Cause
	}
	return resp, err
}

// ToDiscoveryClient implements [genericclioptions.RESTClientGetter].
func (a *Agent) ToDiscoveryClient() (discovery.CachedDiscoveryInterface, error) {
	a.once.Do(func() {
		if a.err = a.Check(); a.err != nil {
			return
		}
		var c *rest.Config
		if c, a.err = a.ToRESTConfig(); a.err != nil {
			return
		}
		var d *discovery.DiscoveryClient
		if d, a.err = discovery.NewDiscoveryClientForConfig(c); a.err == nil {
			a.discovery = inOrder{memory.NewMemCacheClient(d)}
		}
	})
	return a.discovery, a.err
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
	c.Clusters["troupe"] = &clientcmdapi.Cluster{Server: host}
	c.Contexts["troupe"] = &clientcmdapi.Context{Cluster: "troupe", Namespace: cmp.Or(os.Getenv("TROUPE_NAMESPACE"), t.namespace)}
	c.CurrentContext = "troupe"
	o := &clientcmd.ConfigOverrides{}
	o.Context.Namespace = a.namespace
	return clientcmd.NewDefaultClientConfig(*c, o)
}

// AddNodeFlag is for verbs that ask an agent, not the cluster.
func (a *Agent) AddNodeFlag(flags *pflag.FlagSet) {
	flags.StringVar(&a.Node, "node", "", "Send the request to this node's agent (default the agent that the command connects to)")
}

// inOrder lists groups by their names, those of core first, so that "get all"
// prints the same twice: the library lists them in another order each time.
type inOrder struct {
	discovery.CachedDiscoveryInterface
}

// ServerGroupsAndResources implements [discovery.DiscoveryInterface].
func (d inOrder) ServerGroupsAndResources() ([]*metav1.APIGroup, []*metav1.APIResourceList, error) {
	groups, resources, err := d.CachedDiscoveryInterface.ServerGroupsAndResources()
	slices.SortFunc(resources, func(a, b *metav1.APIResourceList) int {
		return cmp.Or(cmp.Compare(strings.Count(a.GroupVersion, "/"), strings.Count(b.GroupVersion, "/")), cmp.Compare(a.GroupVersion, b.GroupVersion))
	})
	return groups, resources, err
}

// defaultSocket is where the agent is looked for when no flag says so.
func defaultSocket() string {
	if s := os.Getenv("TROUPE_SOCKET"); s != "" {
		return s
	}
	return place.Dirs{Run: place.RunDir}.Socket()
}

// then asks for objects as they were.
type then struct {
	http.RoundTripper
	at time.Time
}

// RoundTrip implements [http.RoundTripper].
func (t then) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Troupe-At", t.at.UTC().Format(time.RFC3339Nano))
	return t.RoundTripper.RoundTrip(r)
}
