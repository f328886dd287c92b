package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/troupe-sh/troupe/internal/pattern"
	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const authTimeout = 30 * time.Second

// forwardAuth is a compiled [table.ForwardAuth]: a filter that lets an authentication server decide
// about each request, like ingress-nginx's auth-url. subrequest.go sends the request to that server.
type forwardAuth struct {
	*table.ForwardAuth
	namespace           string
	requestHeaders      map[string]bool
	responseHeaders     map[string]bool
	headerPattern       *pattern.Pattern // nil: none
	warnings            rate.Sometimes
	leadsToIngressUntil atomic.Pointer[time.Time] // until then, the server's name is known to lead to the ingress
}

func newForwardAuth(namespace string, spec *table.ForwardAuth) (_ filter, err error) {
	a := &forwardAuth{
		ForwardAuth: spec, namespace: namespace, warnings: rate.Sometimes{Interval: 10 * time.Minute},
		requestHeaders: headerSet(spec.RequestHeaders), responseHeaders: headerSet(spec.ResponseHeaders),
	}
	if spec.HeaderPattern != "" {
		a.headerPattern, err = pattern.Compile(spec.HeaderPattern, pattern.Anywhere)
	}
	return a.filter, err
}

func headerSet(names []string) map[string]bool {
	set := map[string]bool{}
	for _, name := range names {
		set[dashedName(name)] = true
	}
	return set
}

// filter returns true if the request may proceed. Otherwise it has responded to the client.
func (a *forwardAuth) filter(x *exchange) bool {
	if x.subrequest || x.table.isAuthRequest(x.r.Header) {
		x.err = errors.New("the URL of the authentication server requires forward authentication itself")
		return x.refuse(http.StatusLoopDetected)
	}
	if x.comesFrom(a.Exempt) {
		a.copyIdentity(x, nil) // only removes the client's own values of the identity headers
		return true
	}
	ctx, cancel := context.WithTimeout(x.r.Context(), authTimeout)
	defer cancel()
	request, err := a.request(ctx, x)
	// If the request has used up its budget for regular expressions, withinBudget responds with 414.
	if !x.withinBudget() {
		return false
	}
	if err != nil {
		return a.fail(x, err)
	}
	response, err := a.send(x, request)
	// A success or a request to sign in clears the earlier failures from the rule's findings. With Relay, the client
	// gets the server's own response, so a redirect is valid too.
	serverWorks := err == nil && (response.status/100 == 2 || response.status == http.StatusUnauthorized || a.Relay && response.status/100 == 3)
	if serverWorks {
		x.rule.history.Forget(outcome.AuthFailed)
	}
	switch {
	case err != nil:
		return a.fail(x, err)
	case response.status/100 == 2:
		a.copyIdentity(x, response.header)
		a.copyCookies(x, response.header)
		return true
	case response.status == http.StatusUnauthorized && a.SignIn != "":
		a.copyCookies(x, response.header)
		x.redirectTo(http.StatusFound, x.expandVariables(a.SignIn))
		return false
	case a.Relay:
		a.relay(x, request.URL, response)
		return false
	case response.status == http.StatusUnauthorized, response.status == http.StatusForbidden:
		a.copyCookies(x, response.header)
		x.w.Header()["Www-Authenticate"] = response.header["Www-Authenticate"]
		return x.refuse(response.status)
	}
	return a.fail(x, fmt.Errorf("the server responded with status %d instead of 2xx, 401 or 403", response.status))
}

func (a *forwardAuth) fail(x *exchange, err error) bool {
	x.err = fmt.Errorf("forward authentication: %w", err)
	if x.r.Context().Err() != nil {
		return x.refuse(statusClientClosed)
	}
	a.warnings.Do(func() {
		x.listener.server.config.Log.Warn("forward authentication failed", slog.Any("route", x.rule.Route), slog.String("error", fmt.Sprintf("%.300v", err)))
	})
	x.refusal = outcome.AuthFailed
	return x.refuse(http.StatusInternalServerError)
}

// request describes the client's request in the headers of both ingress-nginx and Traefik, so that
// a client cannot supply the ones that the server reads.
func (a *forwardAuth) request(ctx context.Context, x *exchange) (*http.Request, error) {
	host := cmp.Or(a.Server.Host, x.host)
	scheme := "http"
	if a.Server.TLS {
		scheme = "https"
	}
	address := scheme + "://" + host + x.expandVariables(a.Server.URI)
	r, err := http.NewRequestWithContext(ctx, cmp.Or(a.Method, x.r.Method), address, nil)
	if err != nil {
		return nil, err
	}
	clientScheme := x.forwardedScheme()
	proxyHeaders := map[string]string{
		"X-Forwarded-For": x.client.addrText(), "X-Real-Ip": x.client.addrText(),
		"X-Forwarded-Method": x.r.Method, "X-Forwarded-Proto": clientScheme, "X-Forwarded-Host": x.r.Host, "X-Forwarded-Uri": x.target.String(),
		"X-Original-Method": x.r.Method, "X-Scheme": clientScheme, "X-Original-Uri": x.requested.String(),
		"X-Original-Url": clientScheme + "://" + x.r.Host + x.requested.String(), "X-Auth-Request-Redirect": x.expandVariables(a.ReturnTo),
		"Content-Length": "", "Expect": "", // the body is not sent
	}
	if a.OmitOriginalURI {
		proxyHeaders["X-Original-Uri"] = ""
	}
	r.Header = x.header.Clone()
	removeHopHeaders(r.Header)
	if a.ProxyAuthorization && x.proxyCredentials != nil {
		r.Header[proxyAuthorization] = x.proxyCredentials
	}
	removeHeaders(r.Header, func(name string) bool {
		_, replaced := proxyHeaders[name]
		return replaced || len(a.requestHeaders) > 0 && !a.requestHeaders[name]
	})
	for name, value := range proxyHeaders {
		if value != "" {
			r.Header.Set(name, value)
		}
	}
	return r, nil
}

// copyIdentity replaces the headers in which the server tells the backend about the user.
func (a *forwardAuth) copyIdentity(x *exchange, from http.Header) {
	isIdentity := func(name string) bool {
		return a.responseHeaders[name] || a.headerPattern != nil && x.match(x.rule, a.headerPattern, name)
	}
	removeHeaders(x.header, func(name string) bool {
		return isIdentity(name) && (!isForwardingHeader(name) || setOnlyByOtherProxies(name)) // keep what the proxy has set
	})
	for name, values := range from {
		if isIdentity(dashedName(name)) {
			x.header[name] = values
		}
	}
}

func (a *forwardAuth) copyCookies(x *exchange, from http.Header) {
	cookies := slices.DeleteFunc(slices.Clone(from["Set-Cookie"]), func(cookie string) bool {
		name, _, _ := strings.Cut(cookie, "=")
		return !slices.Contains(a.Cookies, "*") && !slices.Contains(a.Cookies, name)
	})
	x.onResponse = append(x.onResponse, func(h http.Header) { h["Set-Cookie"] = append(h["Set-Cookie"], cookies...) })
}

// relay passes the authentication server's refusal on to the client.
func (a *forwardAuth) relay(x *exchange, server *url.URL, response *recorder) {
	h := x.w.Header()
	maps.Copy(h, response.header)
	if location, err := server.Parse(h.Get("Location")); err == nil && a.ResolveLocation && h["Location"] != nil {
		h.Set("Location", location.String())
	}
	if response.status >= http.StatusInternalServerError {
		x.refusal = outcome.AuthFailed
	}
	x.writeHeader(response.status)
	if x.r.ProtoMajor == 2 { // the client could otherwise hold the body for ever, by flow control
		x.setWriteDeadline(time.Now().Add(x.listener.server.config.Limits.Stall))
	}
	for _, part := range response.body {
		n, _ := x.w.Write(part) // the client may have left
		x.sent += int64(n)
	}
}
