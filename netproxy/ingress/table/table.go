// Package table defines the route table of the ingress proxy, as the agent sends it.
//
// The table says nothing about the Kubernetes objects that it came from, and the package imports
// none of Kubernetes' packages, so the proxy stays small. Values are immutable once sent.
//
// A request arrives at a [Listener] and is matched against the [Host] entries of the listener's
// scopes: the exact name first, then wildcards from the longest to the shortest, then the host
// without a name. The first matching [Rule] answers it.
package table

import (
	"net/http"
	"net/netip"
	"time"
)

// Version is raised when a proxy that ignores a new or changed field would serve a protected route
// openly. An agent can start the proxy of another release while the programs are being replaced.
const Version = 2

// Update is a change of the table, which the proxy applies atomically.
type Update struct {
	// Reset discards everything that the update does not contain.
	Reset bool `json:"reset,omitempty"`
	// Listeners, Challenges, LoopID, Addresses and Settings replace the previous values in every update.
	Listeners  []Listener        `json:"listeners,omitempty"`
	Challenges map[string]string `json:"challenges,omitempty"` // ACME key authorizations by token
	LoopID     string            `json:"loopID,omitempty"`     // names the cluster's proxies in the header CDN-Loop
	Addresses  Addresses         `json:"addresses,omitzero"`
	Settings   Settings          `json:"settings"`

	// Hosts replace those with the same scope and name. An empty host is deleted.
	Hosts []Host `json:"hosts,omitempty"`
	// The entries of these maps replace those with the same name. A nil value is deleted.
	Backends     map[string]*Backend     `json:"backends,omitempty"`
	Certificates map[string]*Certificate `json:"certificates,omitempty"`
	Chains       map[string]*Chain       `json:"chains,omitempty"`
	Passwords    map[string]*Passwords   `json:"passwords,omitempty"`
}

// Addresses are the sorted addresses that have a special meaning to the proxy.
type Addresses struct {
	// Ingress are those at which the cluster's proxies serve Ingresses.
	Ingress []netip.Addr `json:"ingress,omitempty"`
	// TrustedPods extend [Settings.TrustedProxies].
	TrustedPods []netip.Addr `json:"trustedPods,omitempty"`
}

// Settings apply to the whole proxy.
type Settings struct {
	// MaxConnections limits all client connections, and MaxClientConnections those from one
	// address, or from one public IPv6 /64. Zero means no limit. Less busy namespaces can exceed MaxConnections by 10%.
	MaxConnections       int `json:"maxConnections,omitempty"`
	MaxClientConnections int `json:"maxClientConnections,omitempty"`
	// ProxyProtocolFrom are the sources that may send a PROXY protocol header. They are exempt
	// from MaxClientConnections.
	ProxyProtocolFrom []netip.Prefix `json:"proxyProtocolFrom,omitempty"`
	// TrustedProxies are the sources whose X-Forwarded headers describe the client. They are exempt too.
	TrustedProxies []netip.Prefix `json:"trustedProxies,omitempty"`
	// ClusterRanges are the IPv6 ranges of pods and Services, which can be public. No external
	// authentication server may be in them, and each address in them counts as a client of its own.
	ClusterRanges []netip.Prefix `json:"clusterRanges,omitempty"`
	// AccessLog logs the requests of all rules, and those that match no rule.
	AccessLog bool `json:"accessLog,omitempty"`
}

// Listener is a TCP port on all addresses of the node.
type Listener struct {
	Port   uint16   `json:"port"`
	TLS    bool     `json:"tls,omitempty"`
	Scopes []string `json:"scopes"` // of the hosts that it serves, in order of precedence
	// ScopesAt replaces Scopes for the connections to some of the addresses.
	ScopesAt map[netip.Addr][]string `json:"scopesAt,omitempty"`
}

// Host holds the rules of one host name.
type Host struct {
	Scope string `json:"scope"` // names a group of hosts, such as those of all Ingresses, or of one Gateway port
	// Name is in lower case. "*.example.org" matches one more label, "**.example.org" one or
	// more, and "" every host.
	Name string `json:"name,omitempty"`
	// Owner, if set, is the only namespace whose rules in less specific hosts may answer the
	// requests that no rule of this host matches.
	Owner        string   `json:"owner,omitempty"`
	Certificates []string `json:"certificates,omitempty"` // by name, in order of preference
	Rules        []Rule   `json:"rules,omitempty"`
}

// Empty reports whether h stands for a deletion.
func (h Host) Empty() bool { return h.Owner == "" && len(h.Certificates) == 0 && len(h.Rules) == 0 }

// Route identifies the origin of a rule in metrics and access logs.
type Route struct {
	Kind      string `json:"kind"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Host      string `json:"host,omitempty"`
	Path      string `json:"path,omitempty"`
}

// Rule handles the requests that match it. The steps run in the order of the fields.
type Rule struct {
	Route Route `json:"route"`
	Match Match `json:"match,omitzero"`

	// RequireHTTPS redirects requests without TLS to port 443, with status 308.
	RequireHTTPS bool `json:"requireHTTPS,omitempty"`
	// Chain names the rule's filters. If the table lacks that chain, the status is 503.
	Chain        string `json:"chain,omitempty"`
	MaxBodyBytes int64  `json:"maxBodyBytes,omitempty"` // 0: no limit

	// Status, if set, is the response's status code. Otherwise Redirect or Backends respond.
	Status   int       `json:"status,omitempty"`
	Redirect *Redirect `json:"redirect,omitempty"`

	Rewrite         *Rewrite        `json:"rewrite,omitempty"`
	RequestHeaders  *HeaderModifier `json:"requestHeaders,omitempty"`
	Backends        []BackendRef    `json:"backends,omitempty"`
	Timeouts        Timeouts        `json:"timeouts,omitzero"`
	ResponseHeaders *HeaderModifier `json:"responseHeaders,omitempty"`

	AccessLog bool `json:"accessLog,omitempty"`
}

// PathType says how [Match.Path] is compared.
type PathType uint8

// The path types. Each is applied to the decoded path, without dot segments and repeated slashes.
const (
	PathPrefix PathType = iota // whole path segments; a trailing slash is ignored
	PathExact
	PathRegexp // RE2, matched from the start of the path
	PathText   // the start of the path, also within a segment
)

// Match selects requests. All its conditions must hold; the zero value matches every request.
type Match struct {
	PathType  PathType     `json:"pathType,omitempty"`
	Path      string       `json:"path,omitempty"`
	PlainText bool         `json:"plainText,omitempty"` // the connection has no TLS
	Insecure  bool         `json:"insecure,omitempty"`  // the client does not use HTTPS, even to a trusted proxy
	Method    string       `json:"method,omitempty"`
	Headers   []ValueMatch `json:"headers,omitempty"`
	Query     []ValueMatch `json:"query,omitempty"`
}

// ValueMatch requires the first value of a header or query parameter to be Value.
type ValueMatch struct {
	Name   string `json:"name"`
	Value  string `json:"value"`
	Regexp bool   `json:"regexp,omitempty"` // Value is an RE2 expression for the whole value
}

// Redirect responds with a Location. Without URL, it is the request's URL with the given parts replaced.
type Redirect struct {
	Status int    `json:"status"`
	URL    string `json:"url,omitempty"` // may contain [Variables], and the groups of a [PathRegexp] match
	// KeepQuery appends the request's query to URL, unless that ends with "?".
	KeepQuery bool   `json:"keepQuery,omitempty"`
	Scheme    string `json:"scheme,omitempty"`
	Host      string `json:"host,omitempty"`
	// Port defaults to the well-known port of Scheme if that is set, and otherwise to the listener's.
	Port uint16       `json:"port,omitempty"`
	Path *PathRewrite `json:"path,omitempty"`
}

// Rewrite changes the request that the backend receives.
type Rewrite struct {
	Host string       `json:"host,omitempty"`
	Path *PathRewrite `json:"path,omitempty"`
}

// PathRewrite replaces the whole path, or only the prefix that a [PathPrefix] match matched.
// After a [PathRegexp] match, $1 to $9 in Value stand for its groups, and Value may have a query.
// The request's query follows that, unless Value ends with "?".
type PathRewrite struct {
	Value  string `json:"value"`
	Prefix bool   `json:"prefix,omitempty"`
}

// HeaderModifier changes the headers of a request or response.
type HeaderModifier struct {
	Set    map[string]string `json:"set,omitempty"`
	Add    map[string]string `json:"add,omitempty"`
	Remove []string          `json:"remove,omitempty"`
}

// Protocol is how the proxy talks to an endpoint.
type Protocol uint8

// The protocols. The proxy does not verify the certificates of endpoints.
const (
	HTTP1    Protocol = iota // gRPC requests that arrive by HTTP/2 use H2C
	H2C                      // HTTP/2 without TLS
	HTTP1TLS                 // gRPC requests that arrive by HTTP/2 use H2
	H2
)

// BackendRef is one of a rule's backends. It gets a share of the requests in proportion to Weight.
type BackendRef struct {
	Name     string   `json:"name,omitempty"` // an unknown or empty backend responds with status 503
	Weight   uint32   `json:"weight"`
	Protocol Protocol `json:"protocol,omitempty"`
	Status   int      `json:"status,omitempty"` // if set, its share of the requests gets this status instead
	Affinity *Cookie  `json:"affinity,omitempty"`
}

// Cookie keeps a client's requests at one endpoint.
type Cookie struct {
	Name     string        `json:"name"`
	Path     string        `json:"path,omitempty"`
	Domain   string        `json:"domain,omitempty"`
	MaxAge   int           `json:"maxAge,omitempty"` // in seconds
	SameSite http.SameSite `json:"sameSite,omitempty"`
	Secure   bool          `json:"secure,omitempty"` // always set for HTTPS
	HTTPOnly bool          `json:"httpOnly,omitempty"`
}

// Timeouts bound the exchange with a backend. Zero selects the default.
type Timeouts struct {
	Connect  time.Duration `json:"connect,omitempty"`
	Send     time.Duration `json:"send,omitempty"`     // for the backend to accept more of a request's body
	Response time.Duration `json:"response,omitempty"` // from the end of the request to the response's header
}

// Backend is a set of endpoints, which get requests in turn.
type Backend struct {
	Endpoints []Endpoint `json:"endpoints,omitempty"`
	// Tracked lists the backend in [Stats.Idle].
	Tracked bool `json:"tracked,omitempty"`
}

// Endpoint is one address of a backend.
type Endpoint struct {
	Address netip.AddrPort `json:"address"`
	// Terminating marks an endpoint that is used only because the backend has no other.
	// Requests to it do not delay a drain.
	Terminating bool `json:"terminating,omitempty"`
	// External marks an address that is not known to be a pod's, and so may lead back to a proxy.
	// Requests to it carry [Update.LoopID], and no proxy serves a request that does.
	External bool `json:"external,omitempty"`
	// Source, if set, is the local address of the connections.
	Source netip.Addr `json:"source,omitzero"`
	// MinConnect raises the connect timeout, for the cluster IP of a Service that is scaled to zero: connecting
	// to that address waits until a pod has started.
	MinConnect time.Duration `json:"minConnect,omitempty"`
}
