package ingressapi

import "k8s.io/apimachinery/pkg/util/intstr"

// MiddlewareSpec has the supported types of a Middleware, of which one is set. The fields have
// the names of Traefik's CRD.
type MiddlewareSpec struct {
	Chain *struct {
		Middlewares []struct{ Namespace, Name string }
	}

	RedirectScheme *struct {
		Scheme    string
		Port      intstr.IntOrString
		Permanent bool
	}
	RedirectRegex *struct {
		Regex, Replacement string
		Permanent          bool
	}

	StripPrefix *struct {
		Prefixes   []string
		ForceSlash bool // no effect: a path is never sent empty
	}
	StripPrefixRegex *struct{ Regex []string }
	AddPrefix        *struct{ Prefix string }
	ReplacePath      *struct{ Path string }
	ReplacePathRegex *struct{ Regex, Replacement string }

	IPAllowList, IPWhiteList *IPAllowList
	BasicAuth                *struct {
		Secret, Realm, HeaderField string
		RemoveHeader               bool
	}
	ForwardAuth *ForwardAuth
	RateLimit   *RateLimit

	Headers  *Headers
	Compress *struct {
		ExcludedContentTypes, IncludedContentTypes []string
		MinResponseBodyBytes                       int64
		Encodings                                  []string
		DefaultEncoding                            string // no effect: a client that names no encoding gets none
	}
	Buffering *struct {
		MaxRequestBodyBytes                       int64
		MemRequestBodyBytes, MemResponseBodyBytes int64 // no effect: bodies are streamed
	}
}

// IPStrategy says that the client's address is in X-Forwarded-For. The node's trusted proxies
// decide which entry is used.
type IPStrategy struct {
	Depth       int
	ExcludedIPs []string
}

// IPAllowList restricts the client's address.
type IPAllowList struct {
	SourceRange      []string
	IPStrategy       IPStrategy
	RejectStatusCode int
}

// ForwardAuth lets a server decide about each request.
type ForwardAuth struct {
	Address, AuthSigninURL, AuthResponseHeadersRegex                  string
	AuthRequestHeaders, AuthResponseHeaders, AddAuthCookiesToResponse []string
	PreserveLocationHeader, PreserveRequestMethod                     bool
	TLS                                                               struct{ InsecureSkipVerify bool }

	// These have no effect.
	TrustForwardHeader  bool
	HeaderField         string
	MaxResponseBodySize int64
}

// RateLimit limits the requests of each source.
type RateLimit struct {
	Average, Burst  int
	Period          intstr.IntOrString
	SourceCriterion struct {
		IPStrategy        IPStrategy
		RequestHeaderName string
		RequestHost       bool
	}
}

// Headers changes the headers of requests and responses.
type Headers struct {
	CustomRequestHeaders, CustomResponseHeaders map[string]string

	AccessControlAllowOriginList, AccessControlAllowOriginListRegex                  []string
	AccessControlAllowMethods, AccessControlAllowHeaders, AccessControlExposeHeaders []string
	AccessControlAllowCredentials                                                    bool
	AccessControlMaxAge                                                              *int

	STSSeconds                                                      int
	STSIncludeSubdomains, STSPreload, ForceSTSHeader, IsDevelopment bool

	FrameDeny, ContentTypeNosniff, BrowserXSSFilter        bool
	CustomFrameOptionsValue, CustomBrowserXSSValue         string
	ContentSecurityPolicy, ContentSecurityPolicyReportOnly string
	ReferrerPolicy, PermissionsPolicy, FeaturePolicy       string

	SSLRedirect, SSLTemporaryRedirect bool

	// These have no effect: Vary is always set, and only trusted proxies can state the scheme.
	AddVaryHeader     bool
	HostsProxyHeaders []string
	SSLProxyHeaders   map[string]string
}

// expressions returns the regular expressions in s.
func (s MiddlewareSpec) expressions() []string {
	switch {
	case s.RedirectRegex != nil:
		return []string{s.RedirectRegex.Regex}
	case s.StripPrefixRegex != nil:
		return s.StripPrefixRegex.Regex
	case s.ReplacePathRegex != nil:
		return []string{s.ReplacePathRegex.Regex}
	case s.ForwardAuth != nil:
		return []string{s.ForwardAuth.AuthResponseHeadersRegex}
	case s.Headers != nil:
		return s.Headers.AccessControlAllowOriginListRegex
	}
	return nil
}
