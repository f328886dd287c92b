// Package redirect keeps HTTP clients from following a redirect from HTTPS to plain HTTP, where
// anyone on the path could read the request or forge the response.
//
// The check is in the transport, because many libraries create their own clients or redirect policies.
package redirect

import (
	"context"
	"errors"
	"net/http"
	"net/url"
)

// ErrInsecure is the error of a refused request.
var ErrInsecure = errors.New("refused a redirect from HTTPS to plain HTTP: configure the server to redirect to HTTPS")

type allowedKey struct{}

// AllowInsecure sets whether a context's requests are exempt. Exempt only those whose response is verified by a digest.
func AllowInsecure(ctx context.Context, allowed bool) context.Context {
	return context.WithValue(ctx, allowedKey{}, allowed)
}

func isInsecure(r *http.Request) bool {
	if allowed, _ := r.Context().Value(allowedKey{}).(bool); allowed {
		return false
	}
	redirected := r.Response != nil && r.Response.Request != nil
	return redirected && r.Response.Request.URL.Scheme == "https" && r.URL.Scheme != "https"
}

// GuardDefault guards the clients that have no transport of their own. Call it before the first request.
func GuardDefault() { GuardTransport(http.DefaultTransport.(*http.Transport)) }

// GuardTransport is [Guard] for a transport that must keep its type. It uses the Proxy hook, which sees
// every plain HTTP request.
func GuardTransport(t *http.Transport) {
	proxy := t.Proxy
	t.Proxy = func(r *http.Request) (*url.URL, error) {
		switch {
		case isInsecure(r):
			return nil, ErrInsecure
		case proxy == nil:
			return nil, nil
		}
		return proxy(r)
	}
}

// Guard returns a transport that fails with [ErrInsecure] instead of following such a redirect.
func Guard(next http.RoundTripper) http.RoundTripper { return guard{next} }

type guard struct{ next http.RoundTripper }

// RoundTrip implements [http.RoundTripper].
func (g guard) RoundTrip(r *http.Request) (*http.Response, error) {
	if !isInsecure(r) {
		return g.next.RoundTrip(r)
	}
	if r.Body != nil {
		r.Body.Close()
	}
	return nil, ErrInsecure
}

// WrappedRoundTripper lets client-go find the TLS settings and idle connections.
func (g guard) WrappedRoundTripper() http.RoundTripper { return g.next }
