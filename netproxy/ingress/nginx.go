package ingress

import (
	"errors"
	"net/http"
	"net/netip"
	"regexp"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// nginxOptions are the annotations of ingress-nginx.
type nginxOptions struct {
	skipHTTPS       bool // ssl-redirect is false
	askedForHTTPS   bool // ssl-redirect is explicitly true
	forceHTTPS      bool // force-ssl-redirect
	rewriteTarget   string
	upstreamHost    string
	forwardedPrefix string
	appRoot         string
	protocol        *table.Protocol

	permanentURL, temporaryURL   string
	permanentCode, temporaryCode int

	sources            table.SourceRanges // the allowed and denied client addresses
	satisfyAny         bool
	basicAuth, authMap bool
	realm              string
	authServer         *table.AuthServer
	forwardAuth        table.ForwardAuth // without its server
	signInParameter    string

	perSecond, perMinute, burstFactor int
	unlimited                         []netip.Prefix // the clients that are exempt from rate limits

	enableCORS bool
	cors       table.CORS
	affinity   bool
	cookie     table.Cookie
}

var nginxDefaults = nginxOptions{
	forwardAuth: table.ForwardAuth{Method: http.MethodGet, ReturnTo: "$request_uri", Cookies: []string{"*"}, OmitOriginalURI: true},
	cookie:      table.Cookie{Name: "INGRESSCOOKIE", HTTPOnly: true},
	cors: table.CORS{
		Origins: []string{"*"}, Credentials: true, MaxAge: "1728000", AllOptions: true, Methods: "GET, PUT, POST, DELETE, PATCH, OPTIONS",
		Headers: "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization",
	},
}

// nginxAnnotations parses the supported annotations of ingress-nginx, by their names without prefix.
var nginxAnnotations = map[string]annotationParser{
	"ssl-redirect": func(o *options, v string) error {
		redirect, err := parseBool(v)
		o.skipHTTPS = err == nil && !redirect
		o.askedForHTTPS = redirect
		return err
	},
	"force-ssl-redirect":      func(o *options, v string) (err error) { o.forceHTTPS, err = parseBool(v); return },
	"permanent-redirect":      func(o *options, v string) (err error) { o.permanentURL, err = parseRedirect(v); return },
	"permanent-redirect-code": func(o *options, v string) (err error) { o.permanentCode, err = parseRedirectCode(v); return },
	"temporal-redirect":       func(o *options, v string) (err error) { o.temporaryURL, err = parseRedirect(v); return },
	"temporal-redirect-code":  func(o *options, v string) (err error) { o.temporaryCode, err = parseRedirectCode(v); return },
	"app-root":                func(o *options, v string) (err error) { o.appRoot, err = parsePath(v); return },
	"use-regex":               checkBool, // see [ingressapi.Expression]
	"canary":                  checkBool, // see [isCanary]
	"rewrite-target":          func(o *options, v string) (err error) { o.rewriteTarget, err = parseRewriteTarget(v); return },
	"upstream-vhost":          func(o *options, v string) (err error) { o.upstreamHost, err = parseHost(v); return },
	"x-forwarded-prefix":      func(o *options, v string) (err error) { o.forwardedPrefix, err = parsePath(v); return },
	"proxy-body-size":         func(o *options, v string) (err error) { o.rule.MaxBodyBytes, err = parseSize(v); return },
	"proxy-connect-timeout":   func(o *options, v string) (err error) { o.rule.Timeouts.Connect, err = parseSeconds(v); return },
	"proxy-send-timeout":      func(o *options, v string) (err error) { o.rule.Timeouts.Send, err = parseSeconds(v); return },
	"proxy-read-timeout":      func(o *options, v string) (err error) { o.rule.Timeouts.Response, err = parseSeconds(v); return },
	"enable-access-log":       func(o *options, v string) (err error) { o.rule.AccessLog, err = parseBool(v); return },
	"backend-protocol": func(o *options, v string) error {
		protocol, ok := map[string]table.Protocol{"HTTP": table.HTTP1, "HTTPS": table.HTTP1TLS, "GRPC": table.H2C, "GRPCS": table.H2}[strings.ToUpper(v)]
		if !ok {
			return errors.New("use HTTP, HTTPS, GRPC or GRPCS")
		}
		o.protocol = &protocol
		return nil
	},

	"allowlist-source-range": parseAllowed,
	"whitelist-source-range": parseAllowed,
	"denylist-source-range":  func(o *options, v string) (err error) { o.sources.Deny, err = ParseRanges(v); return },
	"satisfy":                func(o *options, v string) error { o.satisfyAny = v == "any"; return oneOf(v, "all", "any") },
	"auth-type":              func(o *options, v string) error { o.basicAuth = true; return oneOf(v, "basic") },
	"auth-secret":            func(o *options, _ string) error { o.basicAuth = true; return nil },
	"auth-realm":             func(o *options, v string) error { o.realm = v; return nil },
	"auth-secret-type": func(o *options, v string) error {
		o.authMap = v == "auth-map"
		return oneOf(v, "auth-file", "auth-map")
	},

	"auth-url":                   func(o *options, v string) (err error) { o.authServer, err = parseAuthServer(v); return },
	"auth-signin":                func(o *options, v string) (err error) { o.forwardAuth.SignIn, err = parseRedirect(v); return },
	"auth-signin-redirect-param": func(o *options, v string) (err error) { o.signInParameter, err = parseTemplate(v); return },
	"auth-request-redirect":      func(o *options, v string) (err error) { o.forwardAuth.ReturnTo, err = parseTemplate(v); return },
	"auth-method": func(o *options, v string) error {
		o.forwardAuth.Method = v
		o.forwardAuth.OmitOriginalURI = false // as in ingress-nginx
		return oneOf(v, "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")
	},
	"auth-response-headers": func(o *options, v string) error {
		o.forwardAuth.ResponseHeaders = splitList(v)
		return checkHeaderNames(o.forwardAuth.ResponseHeaders...)
	},

	"limit-rps":              func(o *options, v string) (err error) { o.perSecond, err = parseCount(v); return },
	"limit-rpm":              func(o *options, v string) (err error) { o.perMinute, err = parseCount(v); return },
	"limit-burst-multiplier": func(o *options, v string) (err error) { o.burstFactor, err = parseCount(v); return },
	"limit-allowlist":        func(o *options, v string) (err error) { o.unlimited, err = ParseRanges(v); return },
	"limit-whitelist":        func(o *options, v string) (err error) { o.unlimited, err = ParseRanges(v); return },

	"enable-cors":            func(o *options, v string) (err error) { o.enableCORS, err = parseBool(v); return },
	"cors-allow-origin":      parseOrigins,
	"cors-allow-credentials": func(o *options, v string) (err error) { o.cors.Credentials, err = parseBool(v); return },
	"cors-allow-methods":     func(o *options, v string) (err error) { o.cors.Methods, err = parseHeaderValue(v); return },
	"cors-allow-headers":     func(o *options, v string) (err error) { o.cors.Headers, err = parseHeaderValue(v); return },
	"cors-expose-headers":    func(o *options, v string) (err error) { o.cors.Expose, err = parseHeaderValue(v); return },
	"cors-max-age":           func(o *options, v string) (err error) { o.cors.MaxAge, err = parseHeaderValue(v); return },

	"affinity":                func(o *options, v string) error { o.affinity = v == "cookie"; return oneOf(v, "cookie") },
	"session-cookie-path":     func(o *options, v string) (err error) { o.cookie.Path, err = parsePath(v); return },
	"session-cookie-expires":  func(o *options, v string) (err error) { o.cookie.MaxAge, err = parseCount(v); return },
	"session-cookie-max-age":  func(o *options, v string) (err error) { o.cookie.MaxAge, err = parseCount(v); return },
	"session-cookie-secure":   func(o *options, v string) (err error) { o.cookie.Secure, err = parseBool(v); return },
	"session-cookie-samesite": func(o *options, v string) (err error) { o.cookie.SameSite, err = parseSameSite(v); return },
	"session-cookie-name":     func(o *options, v string) error { return setCookieField(&o.cookie, &o.cookie.Name, v) },
	"session-cookie-domain":   func(o *options, v string) error { return setCookieField(&o.cookie, &o.cookie.Domain, v) },

	// The proxy always streams.
	"proxy-buffering":         func(_ *options, v string) error { return oneOf(v, "off") },
	"proxy-request-buffering": func(_ *options, v string) error { return oneOf(v, "off") },
	"proxy-http-version":      func(_ *options, v string) error { return oneOf(v, "1.1") },

	// These tune nginx, or select what the proxy does anyway.
	"proxy-buffer-size": ignoreValue, "proxy-buffers-number": ignoreValue, "proxy-busy-buffers-size": ignoreValue, "proxy-max-temp-file-size": ignoreValue,
	"client-body-buffer-size": ignoreValue, "preserve-trailing-slash": ignoreValue, "affinity-mode": ignoreValue, "session-cookie-change-on-failure": ignoreValue,
	"auth-always-set-cookie": ignoreValue, "auth-cache-key": ignoreValue, "auth-cache-duration": ignoreValue,
	"auth-keepalive": ignoreValue, "auth-keepalive-requests": ignoreValue, "auth-keepalive-timeout": ignoreValue, "auth-keepalive-share-vars": ignoreValue,
}

// redundantAuthSnippet matches the snippets that only set headers which the proxy sends anyway.
var redundantAuthSnippet = regexp.MustCompile(`^(\s*proxy_set_header\s+X-Forwarded-(Host\s+\$(http_)?host|Method\s+\$request_method|Proto\s+\$scheme|(Uri|URI)\s+\$request_uri)\s*;)+$`)

func ignoreValue(*options, string) error { return nil }

func checkBool(_ *options, v string) error {
	_, err := parseBool(v)
	return err
}

// parseAllowed lets allowlist-source-range take precedence over its older name, which sorts after it.
func parseAllowed(o *options, v string) error {
	ranges, err := ParseRanges(v)
	if o.sources.Allow == nil {
		o.sources.Allow = ranges
	}
	return err
}

var validOrigin = regexp.MustCompile(`^(\*|null|[a-z][a-z0-9+.-]*://(\*\.)?[A-Za-z0-9.-]+(:\d+)?)$`)

// parseOrigins keeps the valid origins, so that a mistake does not allow all.
func parseOrigins(o *options, v string) (err error) {
	o.cors.Origins = nil
	for _, origin := range splitList(v) {
		if validOrigin.MatchString(origin) {
			o.cors.Origins = append(o.cors.Origins, origin)
		} else {
			err = errors.New("use origins without a path, such as https://shop.example.org or https://*.example.org")
		}
	}
	return err
}

// setCookieField sets a field of c, unless that makes the cookie invalid.
func setCookieField(c *table.Cookie, field *string, v string) error {
	const maxLength = 255
	was := *field
	*field = v
	cookie := &http.Cookie{Name: c.Name, Domain: c.Domain, Path: c.Path}
	if len(v) > maxLength || cookie.Valid() != nil {
		*field = was
		return errors.New("it is not valid in a cookie")
	}
	return nil
}

// isCanary reports whether an Ingress is a canary, which has no routes.
func isCanary(ing *networkingv1.Ingress) bool {
	return ingressapi.IsTrue(ing.Annotations[ingressapi.NginxPrefix+"canary"])
}

// checkNginx reports the annotations that do not work together.
func (o *options) checkNginx(ing *networkingv1.Ingress) {
	const failClosed = true
	if isCanary(ing) {
		o.problems = append(o.problems, Problem{Reason: catalog.UnsupportedAnnotation, Blocks: true, Message: phrase.Plain("canary Ingresses are not supported, so this one gets no traffic")})
	}
	if o.basicAuth && ingressapi.AuthSecret(ing) == "" {
		o.report(catalog.InvalidAnnotation, failClosed, "annotation "+ingressapi.NginxPrefix+"auth-secret does not name a Secret in the Ingress's namespace")
	}
	if o.forwardAuth.SignIn != "" && ing.Annotations[ingressapi.NginxPrefix+"auth-url"] == "" {
		o.report(catalog.InvalidAnnotation, failClosed, "annotation "+ingressapi.NginxPrefix+"auth-signin needs auth-url")
	}
	if o.satisfyAny && o.basicAuth && o.authServer != nil {
		o.report(catalog.InvalidAnnotation, failClosed, "annotation "+ingressapi.NginxPrefix+"satisfy cannot choose between basic and forward authentication")
	}
}
