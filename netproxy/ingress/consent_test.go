package ingress_test

import (
	"fmt"
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// A Traefik forwardAuth Middleware copies headers from the login server's response to the app. These can be
// credentials, so the Middleware's namespace, sso, must consent to its use by others. site("a/shop", "shop/") is an
// Ingress in the namespace a, and using("sso-login") makes it refer to the Middleware sso/login.

func loginWith(fields string) *api.Custom {
	return middleware("sso/login", "forwardAuth: {address: 'http://web/check', "+fields+"}")
}

// loginSharedWith returns a Middleware that passes on Authorization, and lists the namespaces that can use it.
func loginSharedWith(namespaces string) *api.Custom {
	m := loginWith("authResponseHeaders: [X-User, Authorization]")
	m.SetAnnotations(map[string]string{ingressapi.ShareHeadersAnnotation: namespaces})
	return m
}

// An existing Ingress keeps working without consent, and only reports a problem. A list that omits its namespace
// closes it with a 503. withLogin (forwardauth_test.go) runs the proxy and a login server, which accepts the request
// signedIn and returns "X-User: ann". "got" marks what the app has received.
func TestAStoredReferenceToCredentialsWorksUntilTheOwnerListsNamespaces(t *testing.T) {
	s := withLogin(t, annotated(site("a/shop", "shop/"), using("sso-login")), loginSharedWith(""))
	s.expect(signedIn + " => got X-User: ann")
	s.expectProblems("a/shop", "InvalidMiddleware")
	s.put(loginSharedWith("a"))
	s.expect(signedIn + " => got X-User: ann")
	s.expectProblems("a/shop", "")
	s.put(loginSharedWith("b"))
	s.expect(closed)
}

// The admission check must catch whichever write completes the reference: the Ingress, the Middleware or a chain.
// Headers that only describe the user, as in profile, need no consent.
func TestANewReferenceToCredentialsNeedsConsent(t *testing.T) {
	type objects = []api.Object
	const allowed, unlisted = "<nil>", "must list the namespace a"
	const exposes = `the namespace a refers to this Middleware, and would get headers that may be credentials: add the annotation "troupe.sh/share-headers-with: sso" to the Middleware sso/login`
	uses := func(name, id string) api.Object { return annotated(site(name, "shop/"), using(id)) }
	chain := func(name, members string) api.Object { return middleware(name, "chain: {middlewares: ["+members+"]}") }
	token, profile := loginSharedWith(""), loginWith("authResponseHeaders: [Remote-User, x-auth-request-email]")
	shop := uses("a/shop", "sso-login")
	hsts, lookalike := middleware("b-sso/hsts", "compress: {}"), middleware("b/sso-hsts", "compress: {}") // both have the ID b-sso-hsts
	for _, c := range []struct {
		name    string
		stored  objects
		written api.Object
		owner   string // a namespace that the writer can edit besides the object's
		want    string
	}{
		{"a token", objects{token}, shop, "", unlisted},
		{"a pattern", objects{loginWith("authResponseHeadersRegex: '^X-'")}, shop, "", unlisted},
		{"a cookie", objects{loginWith("addAuthCookiesToResponse: [session]")}, shop, "", unlisted},
		{"only a profile", objects{profile}, shop, "", allowed},
		{"shared", objects{loginSharedWith("a")}, shop, "", allowed},
		{"by the owner", objects{token}, shop, "sso", allowed},
		{"the namespace uses it already", objects{token, shop}, uses("a/blog", "sso-login"), "", allowed},
		{"another namespace uses it already", objects{token, uses("b/blog", "sso-login")}, shop, "", unlisted},
		{"through the owner's circular chain", objects{token, chain("sso/all", "{name: all}, {name: login}")}, uses("a/shop", "sso-all"), "", unlisted},
		{"an own chain", objects{token}, chain("a/all", "{name: login, namespace: sso}"), "", unlisted},
		{"an own chain by ID", objects{token}, chain("a/all", "{name: sso-login@kubernetescrd}"), "", unlisted},
		{"the reference came first", objects{shop}, token, "", exposes},
		{"the token is added later", objects{shop, profile}, token, "", exposes},
		{"the list is removed", objects{shop, loginSharedWith("b")}, token, "", exposes},
		{"a used chain gains it", objects{token, uses("a/shop", "sso-all")}, chain("sso/all", "{name: login}"), "", exposes},
		{"the owner applies it again", objects{shop, token}, token, "", allowed},
		{"the owner adds a list", objects{shop}, loginSharedWith("sso"), "", allowed},
		{"a name that others use", objects{hsts, uses("a/shop", "b-sso-hsts")}, lookalike, "", "choose another name"},
		{"a name that only its namespace uses", objects{hsts, uses("b-sso/shop", "b-sso-hsts")}, lookalike, "", allowed},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, c.stored...)
			check := ingress.ReferenceCheck{Index: w.index, List: w.list, Can: func(_, _, namespace string) bool {
				return namespace == c.owner || namespace == c.written.GetNamespace()
			}}
			var err error
			switch o := c.written.(type) {
			case *networkingv1.Ingress:
				err = check.Ingress(o)
			case *api.Custom:
				err = check.Middleware(ingressapi.DecodeMiddleware(o))
			}
			if !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}
