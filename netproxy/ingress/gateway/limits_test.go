package gateway_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
)

// The namespace greedy exceeds a limit, which must not affect the newer objects of shop. openListener accepts all
// routes, parent attaches a route to infra/web, and toA and toB name backends (gateway_test.go). wantProblems lists
// the failing conditions as TYPE:REASON. usePool gives Gateways their own addresses, so that their listeners do not
// conflict.

// A Gateway's rules are limited to 900 KiB, which is a little over 200 routes of 4 KB.
func TestAFullGatewayRefusesOnlyTheLargestUsersRoutes(t *testing.T) {
	c := newCluster(t)
	c.gateway("infra/web", openListener)
	header := "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: a, value: " + strings.Repeat("x", 4000) + "}]}}], "
	for i := range 300 {
		c.route("HTTPRoute", fmt.Sprint("greedy/r", i), parent+"rules: [{"+header+toA+"}]")
	}
	c.route("HTTPRoute", "shop/newest", parent+"rules: [{"+header+toA+"}]")
	c.wantProblems("HTTPRoute", "greedy/r200", "")
	c.wantProblems("HTTPRoute", "greedy/r299", "Accepted:TooManyRules")
	c.wantProblems("HTTPRoute", "shop/newest", "")
}

// The proxy holds a regular expression once per hostname. a{900} has a size of 1,800, so each route takes about 18,000.
// Two routes fit into a namespace's limit of 50,000.
func TestExpressionsCountForEachHostnameAcrossGateways(t *testing.T) {
	c := newCluster(t)
	c.usePool("10.0.0.200", "")
	route := func(name, gateway string) {
		c.route("HTTPRoute", name, "parentRefs: [{namespace: infra, name: "+gateway+"}], hostnames: [a, b, c, d, e, f, g, h, i, j], "+
			"rules: [{matches: [{path: {type: RegularExpression, value: '/a{900}'}}], "+toA+"}]")
	}
	for _, name := range []string{"one", "two", "three"} {
		c.gateway("infra/"+name, openListener)
		route("greedy/"+name, name)
	}
	route("shop/newest", "three")
	c.wantProblems("HTTPRoute", "greedy/two", "")
	c.wantProblems("HTTPRoute", "greedy/three", "Accepted:TooManyRules")
	c.wantProblems("HTTPRoute", "shop/newest", "")
}

// Each Gateway refers to 50 Secrets, and the 21st exceeds the namespace's limit of 1,000. Secrets that are already
// counted cost nothing.
func TestANamespacesCertificatesAreBounded(t *testing.T) {
	c := newCluster(t)
	c.usePool("10.0.0.200", "")
	c.Lookup = func(api.Key) api.Object { return &corev1.Secret{} }
	add := func(name string, first int) {
		refs := ""
		for i := range 50 {
			refs += fmt.Sprintf("{name: s%d},", first+i)
		}
		c.gateway(name, "listeners: [{name: l, port: 443, protocol: HTTPS, tls: {certificateRefs: ["+refs+"]}}]")
	}
	for i := range 21 {
		add(fmt.Sprint("greedy/g", i), i*50)
	}
	add("greedy/same", 0)
	add("shop/newest", 0)
	c.translate()
	for name, want := range map[string]int{"greedy/g19": 50, "greedy/g20": 0, "greedy/same": 50, "shop/newest": 50} {
		if got := len(c.config(name).Summary.Secrets); got != want {
			t.Errorf("%s has %d certificates, want %d", name, got, want)
		}
	}
}

// The expression's literal prefix responds with 500, so that /admin does not fall through to the rule for "/". RE2 has
// no lookahead, and the last expression exceeds the size limit of 2,000.
func TestAnUnusableExpressionFailsClosed(t *testing.T) {
	for _, expression := range []string{`/admin\Qx`, "/admin(?!x)", "/admin.{1000}.{1000}"} {
		c := newCluster(t)
		c.gateway("infra/web", openListener)
		c.route("HTTPRoute", "shop/r", parent+"rules: [{"+toA+"}, {matches: [{path: {type: RegularExpression, value: '"+expression+"'}}], "+toB+"}]")
		c.wantRules("infra/web", "/admin 500", "/ shop/a:web")
		c.wantProblems("HTTPRoute", "shop/r", "PartiallyInvalid:UnsupportedValue")
	}
}

// Sixteen times the routes may need up to 32 times the allocations. Quadratic growth would be 256 times.
func TestCostGrowsNoFasterThanRoutes(t *testing.T) {
	const small, factor = 20, 16
	for seed := range uint64(10) {
		allocations := func(n int) float64 {
			c, r := newCluster(t), rand.New(rand.NewPCG(seed, 0))
			pick := func(choices ...string) string { return choices[r.IntN(len(choices))] }
			c.gateway("infra/web", openListener)
			spec := parent + "hostnames: [" + pick("", "shop", "h#.org", "'*.h#.org', h#.com") + "], rules: [{matches: [{" +
				pick("", "path: {value: /p#}", "path: {type: RegularExpression, value: '/#[a-z]{5}'}", "headers: [{type: RegularExpression, name: a, value: '(#'}]") + "}], " + toA + "}]"
			for i := range n {
				c.route(pick("HTTPRoute", "HTTPRoute", "GRPCRoute"), fmt.Sprint("shop/r", i), strings.ReplaceAll(spec, "#", fmt.Sprint(i)))
			}
			return testing.AllocsPerRun(1, c.translate)
		}
		if few, many := allocations(small), allocations(small*factor); many > 2*factor*few {
			t.Errorf("seed %d: %d times the routes need %.0f times the allocations", seed, factor, many/few)
		}
	}
}
