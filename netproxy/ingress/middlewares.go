package ingress

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// translateMiddleware converts a Traefik Middleware into filters of the built-in proxy. If it is invalid,
// the routes that use it respond with status 503.
func (c cluster) translateMiddleware(m *ingressapi.Middleware) *translation {
	t := c.newTranslation(m.Key)
	err := m.Err
	if err == nil && !t.refused {
		err = t.addMiddleware(m)
	}
	if err != nil {
		t.refuse(InvalidMiddleware, err)
	}
	return t
}

func (t *translation) addMiddleware(m *ingressapi.Middleware) error {
	switch s := m.Spec; {
	case s.Chain != nil: // each Ingress includes the members itself
	case s.RedirectScheme != nil:
		to := s.RedirectScheme
		port, err := strconv.ParseUint(cmp.Or(to.Port.String(), "0"), 10, 16)
		if err != nil || oneOf(to.Scheme, "http", "https") != nil {
			return errors.New("redirectScheme needs the scheme http or https, and a valid port or none")
		}
		t.addFilter(table.Filter{RedirectScheme: &table.RedirectScheme{Scheme: to.Scheme, Port: uint16(port), Permanent: to.Permanent}})
	case s.RedirectRegex != nil:
		to := s.RedirectRegex
		t.addFilter(table.Filter{RedirectURL: &table.RedirectURL{Replacement: table.Replacement{Pattern: to.Regex, Template: to.Replacement}, Permanent: to.Permanent}})
	case s.StripPrefix != nil:
		t.addFilter(table.Filter{StripPrefix: &table.StripPrefix{Prefixes: s.StripPrefix.Prefixes}})
	case s.StripPrefixRegex != nil:
		t.addFilter(table.Filter{StripPrefix: &table.StripPrefix{Patterns: s.StripPrefixRegex.Regex}})
	case s.AddPrefix != nil && s.AddPrefix.Prefix != "":
		t.addFilter(table.Filter{AddPrefix: s.AddPrefix.Prefix})
	case s.ReplacePath != nil:
		literalPath := strings.ReplaceAll(s.ReplacePath.Path, "$", "$$") // in a template, $ refers to a group
		t.addFilter(table.Filter{ReplacePath: &table.Replacement{Pattern: "^.+", Template: literalPath}})
	case s.ReplacePathRegex != nil:
		t.addFilter(table.Filter{ReplacePath: &table.Replacement{Pattern: s.ReplacePathRegex.Regex, Template: s.ReplacePathRegex.Replacement}})
	case s.IPAllowList != nil, s.IPWhiteList != nil:
		return t.addAllowList(cmp.Or(s.IPAllowList, s.IPWhiteList))
	case s.BasicAuth != nil:
		auth := s.BasicAuth
		secret := m.Sources()[0] // the only object that a basicAuth Middleware refers to
		t.addBasicAuth(passwordSource{secret, traefikSecret}, table.BasicAuth{Realm: cmp.Or(auth.Realm, "traefik"), KeepHeader: !auth.RemoveHeader, UserHeader: auth.HeaderField})
		if auth.HeaderField != "" {
			return checkHeaderNames(auth.HeaderField)
		}
	case s.ForwardAuth != nil:
		return t.addTraefikAuth(s.ForwardAuth)
	case s.RateLimit != nil:
		return t.addRateLimit(s.RateLimit)
	case s.Headers != nil:
		return t.addHeaders(s.Headers)
	case s.Compress != nil:
		if c := s.Compress; len(c.Encodings) == 0 || slices.Contains(c.Encodings, "gzip") {
			t.addFilter(table.Filter{Compress: &table.Compress{MinBytes: c.MinResponseBodyBytes, Include: c.IncludedContentTypes, Exclude: c.ExcludedContentTypes}})
		}
	case s.Buffering != nil:
		if limit := s.Buffering.MaxRequestBodyBytes; limit > 0 {
			t.addFilter(table.Filter{MaxBodyBytes: limit})
		}
	default:
		return errors.New("its spec is empty")
	}
	return nil
}

func (t *translation) addAllowList(s *ingressapi.IPAllowList) error {
	ranges, err := ParseRanges(strings.Join(s.SourceRange, ","))
	switch {
	case err != nil:
		return err
	case len(ranges) == 0:
		return errors.New("sourceRange is empty")
	case s.RejectStatusCode != 0 && (s.RejectStatusCode < 200 || s.RejectStatusCode > 599):
		return errors.New("rejectStatusCode is not a status code")
	}
	// An ipStrategy expects a proxy in front. Its depth and excluded IPs are not applied. Instead, Forwarded refuses
	// a request unless a trusted proxy has stated the client's address. Without a strategy, Traefik ignores
	// X-Forwarded-For, so a list can admit all visitors of a CDN by its ranges.
	forwarded := s.IPStrategy.Depth > 0 || len(s.IPStrategy.ExcludedIPs) > 0
	t.addFilter(table.Filter{Sources: &table.SourceRanges{Allow: ranges, Forwarded: forwarded, Peer: t.standard && !forwarded, Status: s.RejectStatusCode}})
	return nil
}

func (t *translation) addTraefikAuth(s *ingressapi.ForwardAuth) error {
	server, err := parseAuthServer(s.Address)
	if err != nil {
		return fmt.Errorf("its address is invalid (%w)", err)
	}
	server.SkipVerify = s.TLS.InsecureSkipVerify
	auth := table.ForwardAuth{
		Server: *server, RequestHeaders: s.AuthRequestHeaders, ResponseHeaders: s.AuthResponseHeaders, HeaderPattern: s.AuthResponseHeadersRegex,
		Cookies: s.AddAuthCookiesToResponse, SignIn: s.AuthSigninURL, Relay: true, ResolveLocation: !s.PreserveLocationHeader, OmitOriginalURI: true,
	}
	if !s.PreserveRequestMethod {
		auth.Method = http.MethodGet
	}
	t.addForwardAuth(auth)
	return nil
}

func (t *translation) addRateLimit(s *ingressapi.RateLimit) error {
	period, err := parsePeriod(s.Period)
	if err != nil {
		return err
	}
	if s.Average <= 0 {
		return nil // unlimited
	}
	limit := &table.RateLimit{Interval: period / time.Duration(s.Average), Burst: max(s.Burst, 1), Status: http.StatusTooManyRequests}
	limit.Header = http.CanonicalHeaderKey(s.SourceCriterion.RequestHeaderName)
	if s.SourceCriterion.RequestHost {
		limit.Header = "Host"
	}
	t.addFilter(table.Filter{RateLimit: limit})
	return nil
}

// parsePeriod reads a duration or a number of seconds.
func parsePeriod(v intstr.IntOrString) (time.Duration, error) {
	period, err := time.ParseDuration(v.String())
	if err != nil {
		period, err = time.ParseDuration(v.String() + "s")
	}
	if err != nil || period < 0 {
		return 0, errors.New("its period is not a duration such as 1m")
	}
	return cmp.Or(period, time.Second), nil
}

func (t *translation) addHeaders(s *ingressapi.Headers) error {
	if s.SSLRedirect && !s.IsDevelopment {
		t.addFilter(table.Filter{RedirectScheme: &table.RedirectScheme{Scheme: "https", Permanent: !s.SSLTemporaryRedirect}})
	}
	if len(s.AccessControlAllowOriginList)+len(s.AccessControlAllowOriginListRegex) > 0 {
		cors := &table.CORS{
			Origins: s.AccessControlAllowOriginList, OriginPatterns: s.AccessControlAllowOriginListRegex, Credentials: s.AccessControlAllowCredentials,
			Methods: strings.Join(s.AccessControlAllowMethods, ","), Headers: strings.Join(s.AccessControlAllowHeaders, ","), Expose: strings.Join(s.AccessControlExposeHeaders, ","),
		}
		if s.AccessControlMaxAge != nil {
			cors.MaxAge = strconv.Itoa(*s.AccessControlMaxAge)
		}
		t.addFilter(table.Filter{CORS: cors})
	}
	// The filter's HSTS field applies only to HTTPS. With forceSTSHeader, the value also becomes an ordinary
	// response header, which is sent over HTTP too.
	hsts := stringIf(s.STSSeconds > 0 && !s.IsDevelopment,
		"max-age="+strconv.Itoa(s.STSSeconds)+stringIf(s.STSIncludeSubdomains, "; includeSubDomains")+stringIf(s.STSPreload, "; preload"))
	security := map[string]string{
		"Strict-Transport-Security":           stringIf(s.ForceSTSHeader, hsts),
		"X-Frame-Options":                     cmp.Or(s.CustomFrameOptionsValue, stringIf(s.FrameDeny, "DENY")),
		"X-Content-Type-Options":              stringIf(s.ContentTypeNosniff, "nosniff"),
		"X-Xss-Protection":                    cmp.Or(s.CustomBrowserXSSValue, stringIf(s.BrowserXSSFilter, "1; mode=block")),
		"Content-Security-Policy":             s.ContentSecurityPolicy,
		"Content-Security-Policy-Report-Only": s.ContentSecurityPolicyReportOnly,
		"Referrer-Policy":                     s.ReferrerPolicy,
		"Permissions-Policy":                  s.PermissionsPolicy,
		"Feature-Policy":                      s.FeaturePolicy,
	}
	maps.DeleteFunc(security, func(_, value string) bool { return value == "" })
	request, requestErr := headerModifier(s.CustomRequestHeaders)
	response, responseErr := headerModifier(s.CustomResponseHeaders, security)
	t.addFilter(table.Filter{Headers: &table.Headers{Request: request, Response: response, HSTS: hsts}})
	return cmp.Or(requestErr, responseErr)
}

func stringIf(condition bool, value string) string {
	if condition {
		return value
	}
	return ""
}

// headerModifier sets headers, and removes those with an empty value. A later list takes precedence.
func headerModifier(lists ...map[string]string) (*table.HeaderModifier, error) {
	m := &table.HeaderModifier{Set: map[string]string{}}
	for _, headers := range lists {
		for _, name := range slices.Sorted(maps.Keys(headers)) {
			value, err := parseHeaderValue(headers[name])
			if err = cmp.Or(checkHeaderNames(name), err); err != nil {
				return nil, err
			}
			if value == "" {
				m.Remove = append(m.Remove, name)
			} else {
				m.Set[http.CanonicalHeaderKey(name)] = value
			}
		}
	}
	return m, nil
}
