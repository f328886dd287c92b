package table

import (
	"net/netip"
	"regexp"
	"time"
)

// Chain is a list of filters, which a request passes in order. Rules and other chains refer to it
// by name, so the table holds it once.
type Chain struct {
	// Namespace is that of the chain's author. The rules of one namespace share the limits on
	// password checks, rate limit counters, compression and connections to external servers.
	Namespace string   `json:"namespace"`
	Filters   []Filter `json:"filters,omitempty"`
	// SSONamespaces of a rule's chain are the other namespaces whose rules may be its [AuthServer].
	SSONamespaces []string `json:"ssoNamespaces,omitempty"`
}

// Filter responds to a request, changes it, or changes its response. Exactly one field is set.
type Filter struct {
	// Include runs a chain that includes no other. If the table lacks it, the status is 503.
	Include string `json:"include,omitempty"`

	Sources      *SourceRanges `json:"sources,omitempty"`
	RateLimit    *RateLimit    `json:"rateLimit,omitempty"`
	BasicAuth    *BasicAuth    `json:"basicAuth,omitempty"`
	ForwardAuth  *ForwardAuth  `json:"forwardAuth,omitempty"`
	MaxBodyBytes int64         `json:"maxBodyBytes,omitempty"`

	RedirectScheme *RedirectScheme `json:"redirectScheme,omitempty"`
	RedirectURL    *RedirectURL    `json:"redirectURL,omitempty"`

	StripPrefix *StripPrefix `json:"stripPrefix,omitempty"`
	AddPrefix   string       `json:"addPrefix,omitempty"`
	ReplacePath *Replacement `json:"replacePath,omitempty"` // of the percent-encoded path

	Headers  *Headers  `json:"headers,omitempty"`
	CORS     *CORS     `json:"cors,omitempty"`
	Compress *Compress `json:"compress,omitempty"`
}

// SourceRanges restricts the client's address. An empty Allow permits all that Deny does not list.
type SourceRanges struct {
	Deny  []netip.Prefix `json:"deny,omitempty"`
	Allow []netip.Prefix `json:"allow,omitempty"`
	// Peer checks the address of the connection, even if it is a trusted proxy's.
	Peer bool `json:"peer,omitempty"`
	// Forwarded also refuses the requests whose address no trusted proxy has stated.
	Forwarded bool `json:"forwarded,omitempty"`
	Status    int  `json:"status,omitempty"` // 403 by default
}

// RateLimit is a token bucket for each client address, or for each value of Header.
type RateLimit struct {
	Interval time.Duration  `json:"interval"` // between tokens
	Burst    int            `json:"burst"`
	Header   string         `json:"header,omitempty"`
	Exempt   []netip.Prefix `json:"exempt,omitempty"`
	Status   int            `json:"status"`
}

// BasicAuth requires HTTP basic authentication.
type BasicAuth struct {
	Realm     string         `json:"realm"`
	Passwords string         `json:"passwords"` // by name; if the table lacks them, the status is 503
	Exempt    []netip.Prefix `json:"exempt,omitempty"`
	// KeepHeader passes Authorization on to the backend. UserHeader, if set, gets the user's name.
	KeepHeader bool   `json:"keepHeader,omitempty"`
	UserHeader string `json:"userHeader,omitempty"`
}

// Passwords are users and their password hashes, in htpasswd format.
type Passwords string

// ForwardAuth sends a request's headers to an authentication server, and admits the request if
// the status is 2xx.
type ForwardAuth struct {
	Server AuthServer     `json:"server"`
	Exempt []netip.Prefix `json:"exempt,omitempty"`

	Method         string   `json:"method,omitempty"`         // empty: that of the request
	RequestHeaders []string `json:"requestHeaders,omitempty"` // if set, the only client headers that the server gets
	ReturnTo       string   `json:"returnTo,omitempty"`       // the value of X-Auth-Request-Redirect, with [Variables]
	// OmitOriginalURI leaves out X-Original-URI. Each copy of a long URL fills the server's header buffer.
	OmitOriginalURI bool `json:"omitOriginalURI,omitempty"`
	// ProxyAuthorization passes that hop-by-hop header to the server.
	ProxyAuthorization bool `json:"proxyAuthorization,omitempty"`

	// The headers that ResponseHeaders lists or HeaderPattern matches go from the server's response
	// to the backend. The client's values for them are removed.
	ResponseHeaders []string `json:"responseHeaders,omitempty"`
	HeaderPattern   string   `json:"headerPattern,omitempty"`
	// Cookies names the server's cookies that the client gets with the backend's response; "*" is all.
	Cookies []string `json:"cookies,omitempty"`

	// SignIn, with [Variables], is where the client is redirected after status 401.
	SignIn string `json:"signIn,omitempty"`
	// Relay passes any other refusal to the client. Otherwise the status is 401, 403 or 500.
	Relay bool `json:"relay,omitempty"`
	// ResolveLocation resolves a relayed relative Location against the server's URL.
	ResolveLocation bool `json:"resolveLocation,omitempty"`
}

// AuthServer is the target of a [ForwardAuth]. The proxy uses the first of these that applies:
// Backend; its own rule for the URL, if the host is the request's or one of the chain's namespace;
// and, if External is set, the host's address in DNS.
type AuthServer struct {
	TLS  bool   `json:"tls,omitempty"`
	Host string `json:"host,omitempty"` // with an optional port; empty: that of the request
	URI  string `json:"uri"`            // path and query, with [Variables]

	Backend    string `json:"backend,omitempty"`
	External   bool   `json:"external,omitempty"`
	SkipVerify bool   `json:"skipVerify,omitempty"` // of an external server's certificate
}

// Variables matches the nginx variables that the proxy expands.
var Variables = regexp.MustCompile(`\$(scheme|pass_access_scheme|host|http_host|best_http_host|request_uri|escaped_request_uri|request_method|remote_addr)\b`)

// RedirectScheme redirects the requests that have another scheme or port.
type RedirectScheme struct {
	Scheme    string `json:"scheme"`
	Port      uint16 `json:"port,omitempty"`
	Permanent bool   `json:"permanent,omitempty"`
}

// RedirectURL redirects the requests whose URL the replacement changes.
type RedirectURL struct {
	Replacement
	Permanent bool `json:"permanent,omitempty"`
}

// Replacement replaces all matches of an RE2 expression. Template has the syntax of [regexp.Regexp.Expand].
type Replacement struct {
	Pattern  string `json:"pattern"`
	Template string `json:"template"`
}

// StripPrefix moves the first prefix that matches from the path to X-Forwarded-Prefix.
type StripPrefix struct {
	Prefixes []string `json:"prefixes,omitempty"`
	Patterns []string `json:"patterns,omitempty"`
}

// Headers changes the headers of a request and its response.
type Headers struct {
	Request  *HeaderModifier `json:"request,omitempty"` // can set Host
	Response *HeaderModifier `json:"response,omitempty"`
	HSTS     string          `json:"hsts,omitempty"` // Strict-Transport-Security, for HTTPS only
}

// CORS answers preflight requests, and adds the CORS headers to other responses.
type CORS struct {
	// Origins are "*" or origins, in which "*" stands for one label.
	Origins        []string `json:"origins,omitempty"`
	OriginPatterns []string `json:"originPatterns,omitempty"`
	Credentials    bool     `json:"credentials,omitempty"`
	Methods        string   `json:"methods,omitempty"`
	Headers        string   `json:"headers,omitempty"`
	Expose         string   `json:"expose,omitempty"`
	MaxAge         string   `json:"maxAge,omitempty"`
	// AllOptions answers every OPTIONS request of an allowed origin, with status 204.
	AllOptions bool `json:"allOptions,omitempty"`
}

// Compress compresses responses with gzip.
type Compress struct {
	MinBytes int64 `json:"minBytes,omitempty"`
	// Include lists media types. By default, text is compressed.
	Include []string `json:"include,omitempty"`
	Exclude []string `json:"exclude,omitempty"`
}
