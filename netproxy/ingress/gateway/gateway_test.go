package gateway_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/netproxy/ingress/gateway"
)

// newCluster (fixture_test.go) has one node, the Services a and b and the Secrets tls and broken. Objects are given as
// "NAMESPACE/NAME" and YAML, oldest first. wantProblems lists failing conditions as [LISTENER.]TYPE:REASON. wantRules
// lists the proxy's rules in order as "[HOST] PATH TARGET", where the target is a backend or an HTTP status, and "**."
// matches any number of labels. The node is 10.0.0.1 and has opened the ports 80 and 443. Each Service has port 80,
// named web, and each namespace the label team=NAME. c.ingresses maps the host of an Ingress to its namespace.
// usePool(address, problem) simulates a pool that gives Gateways their own addresses.

const (
	openListener = "listeners: [{name: l, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}]"
	parent       = "parentRefs: [{namespace: infra, name: web}], "
	toA          = "backendRefs: [{name: a, port: 80}]"
	toB          = "backendRefs: [{name: b, port: 80}]"
	refused      = "Accepted:ListenersNotValid Programmed:Invalid "
	conflict     = refused + "l.Accepted:HostnameConflict l.Conflicted:HostnameConflict l.Programmed:Invalid"
)

func httpListener(hostname string) string {
	return fmt.Sprintf("listeners: [{name: l, port: 80, protocol: HTTP, hostname: %q}]", hostname)
}

func httpsListener(ref string) string {
	return "listeners: [{name: l, port: 443, protocol: HTTPS, tls: {certificateRefs: [{" + ref + "}]}}]"
}

// HTTP listeners can use the ports 80 and 8000-8099, and HTTPS listeners 443 and 8440-8449. Port 8080 is Pending
// because the node has not opened it.
func TestGatewayConditions(t *testing.T) {
	const badCertificate = "Programmed:Invalid l.ResolvedRefs:InvalidCertificateRef l.Programmed:Invalid"
	for spec, want := range map[string]string{
		openListener:                          "",
		httpsListener("name: tls"):            "",
		httpsListener("name: missing"):        badCertificate,
		httpsListener("name: broken"):         badCertificate,
		httpsListener("name: tls, kind: Pod"): badCertificate,

		"listeners: [{name: l, port: 22, protocol: HTTP}]":   refused + "l.Accepted:PortUnavailable l.Programmed:Invalid",
		"listeners: [{name: l, port: 443, protocol: HTTP}]":  refused + "l.Accepted:PortUnavailable l.Programmed:Invalid",
		"listeners: [{name: l, port: 80, protocol: TCP}]":    refused + "l.Accepted:UnsupportedProtocol l.Programmed:Invalid",
		"listeners: [{name: l, port: 8080, protocol: HTTP}]": "Programmed:Pending l.Programmed:Pending",

		openListener + ", tls: {frontend: {}}":                     "Accepted:Invalid Programmed:Invalid l.Programmed:Invalid",
		openListener + ", addresses: [{value: 10.0.0.9}]":          "Programmed:AddressNotUsable l.Programmed:Pending",
		openListener + ", addresses: [{type: Hostname, value: a}]": "Accepted:UnsupportedAddress Programmed:Invalid l.Programmed:Invalid",
	} {
		t.Run(spec, func(t *testing.T) {
			c := newCluster(t)
			c.gateway("infra/web", spec)
			c.wantProblems("Gateway", "infra/web", want)
		})
	}
}

func TestAnotherControllersObjectsAreLeftAlone(t *testing.T) {
	c := newCluster(t)
	c.Classes[0].Spec.ControllerName = "example.org/other"
	c.gateway("infra/web", openListener)
	c.route("HTTPRoute", "shop/r", parent+"rules: [{"+toA+"}]")
	c.translate()
	if r := c.result; len(r.Classes)+len(r.Gateways)+len(r.Routes)+len(r.Configs) > 0 {
		t.Errorf("another controller's objects were translated: %+v", r)
	}
}

func TestASecretOfAnotherNamespaceNeedsAGrant(t *testing.T) {
	for name, test := range map[string]struct {
		grant     [4]string // its namespace, the kind and namespace in "from", and "to"
		permitted bool
	}{
		"by name":               {[4]string{"certs", "Gateway", "infra", "kind: Secret, name: tls"}, true},
		"for all Secrets":       {[4]string{"certs", "Gateway", "infra", "kind: Secret"}, true},
		"in the own namespace":  {[4]string{"infra", "Gateway", "infra", "kind: Secret"}, false},
		"for routes":            {[4]string{"certs", "HTTPRoute", "infra", "kind: Secret"}, false},
		"for another namespace": {[4]string{"certs", "Gateway", "shop", "kind: Secret"}, false},
		"for another Secret":    {[4]string{"certs", "Gateway", "infra", "kind: Secret, name: other"}, false},
		"for Services":          {[4]string{"certs", "Gateway", "infra", "kind: Service"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			c.gateway("infra/web", httpsListener("name: tls, namespace: certs"))
			c.grant(test.grant[0], test.grant[1], test.grant[2], test.grant[3])
			want := "Programmed:Invalid l.ResolvedRefs:RefNotPermitted l.Programmed:Invalid"
			if test.permitted {
				want = ""
			}
			c.wantProblems("Gateway", "infra/web", want)
			if config := fmt.Sprint(c.config("infra/web")); strings.Contains(config, "certs/tls") != test.permitted {
				t.Errorf("the nodes get %s; want the Secret included: %t", config, test.permitted)
			}
		})
	}
}

// Gateways that share the nodes' addresses cannot have equal hostnames, nor overlapping ones across namespaces. The
// older Gateway wins. With addresses from a pool, there is no conflict.
func TestHostnamesOnTheNodesAddresses(t *testing.T) {
	for _, test := range []struct{ first, namespace, second, want string }{
		{"a.org", "other", "b.org", ""},
		{"a.org", "other", "a.org", conflict},
		{"*.a.org", "other", "x.y.a.org", conflict},
		{"x.a.org", "other", "*.a.org", conflict},
		{"*.a.org", "other", "a.org", ""},
		{"", "other", "a.org", conflict},
		{"a.org", "infra", "a.org", conflict},
		{"*.a.org", "infra", "x.a.org", ""},
	} {
		t.Run(fmt.Sprint(test.first, " ", test.namespace, " ", test.second), func(t *testing.T) {
			c := newCluster(t)
			c.gateway("infra/web", httpListener(test.first))
			c.gateway(test.namespace+"/second", httpListener(test.second))
			c.wantProblems("Gateway", test.namespace+"/second", test.want)
			c.wantProblems("Gateway", "infra/web", "")
			c.usePool("10.0.0.200", "")
			c.wantProblems("Gateway", test.namespace+"/second", "")
		})
	}
}

func TestEditingAnOlderGatewayTakesNoHostname(t *testing.T) {
	c := newCluster(t)
	older := c.gateway("old/web", httpListener("old.org"))
	c.gateway("shop/web", httpListener("shop.org"))
	c.translate()
	older.Spec.Listeners[0].Hostname = "shop.org"
	c.wantProblems("Gateway", "old/web", conflict)
	c.wantProblems("Gateway", "shop/web", "")
}

func TestAnIngressKeepsItsHost(t *testing.T) {
	c := newCluster(t)
	c.ingresses["shop.org"] = "shop"
	c.gateway("thief/web", httpListener("shop.org"))
	c.wantProblems("Gateway", "thief/web", conflict)

	c.gateway("infra/web", openListener)
	c.route("HTTPRoute", "thief/all", parent+"hostnames: [shop.org], rules: [{"+toA+"}]")
	c.route("HTTPRoute", "thief/some", parent+"hostnames: [shop.org, own.org], rules: [{"+toA+"}]")
	c.route("HTTPRoute", "shop/r", parent+"hostnames: [shop.org], rules: [{"+toB+"}]")
	c.wantProblems("HTTPRoute", "thief/all", "Accepted:HostnameConflict")
	c.wantProblems("HTTPRoute", "thief/some", "PartiallyInvalid:HostnameConflict")
	c.wantRules("infra/web", "own.org / thief/a:web", "shop.org / shop/b:web")
	// Owns reports whether a new Ingress for that host would take requests from the Gateway.
	if s := c.config("infra/web").Summary; !s.Owns("own.org") || !s.Owns("*.org") || s.Owns("free.org") || s.Owns("") {
		t.Errorf("the Gateway owns %v", s.Hostnames)
	}
}

func TestAWildcardCannotCoverAnotherNamespacesIngress(t *testing.T) {
	c := newCluster(t)
	c.ingresses["www.shop.org"] = "shop"
	c.gateway("thief/web", httpListener("*.org"))
	c.wantProblems("Gateway", "thief/web", conflict)
	c.gateway("infra/web", openListener)
	c.route("HTTPRoute", "thief/r", parent+"hostnames: ['*.org'], rules: [{"+toA+"}]")
	c.route("HTTPRoute", "shop/r", parent+"hostnames: ['*.shop.org'], rules: [{"+toA+"}]")
	c.wantProblems("HTTPRoute", "thief/r", "Accepted:HostnameConflict")
	c.wantRules("infra/web", "**.shop.org / shop/a:web")
}

// A mistake in the spec must not release the address, which another Gateway could then take.
func TestAnInvalidEditKeepsTheRequestForAnAddress(t *testing.T) {
	c := newCluster(t)
	c.usePool("10.0.0.200", "")
	g := c.gateway("infra/web", httpListener("shop.org")+", addresses: [{value: 10.0.0.200}]")
	c.translate()
	g.Spec.Addresses[0].Type, g.Spec.Addresses[0].Value = "Hostname", "shop.org"
	c.wantRules("infra/web")
	if s := c.config("infra/web").Summary; s.Requested != "10.0.0.200" || len(s.Listeners) > 0 {
		t.Errorf("unexpected state after the invalid edit: %+v", s)
	}
}

// A Gateway keeps the node's address until a pool has one for it. A Gateway that is newer than the pool waits instead.
func TestAddresses(t *testing.T) {
	c := newCluster(t)
	c.gateway("infra/web", openListener)
	expect := func(want string) {
		t.Helper()
		c.wantProblems("Gateway", "infra/web", "")
		if got := c.result.Gateways[keyOf("Gateway", "infra/web")].Addresses; len(got) != 1 || got[0].Value != want {
			t.Errorf("addresses %v, want %s", got, want)
		}
	}
	expect("10.0.0.1")
	c.usePool("", "the pool is exhausted")
	c.gateway("infra/late", httpListener("late.org"))
	expect("10.0.0.1")
	c.wantProblems("Gateway", "infra/late", "Programmed:AddressNotAssigned l.Programmed:Pending")
	c.wantRules("infra/late")
	c.usePool("10.0.0.200", "")
	expect("10.0.0.200")

	c.Nodes[0].Ports, c.Nodes[0].Conflicts = nil, map[uint16]string{80: "a host process"}
	c.wantProblems("Gateway", "infra/web", "Programmed:NoResources l.Programmed:NoResources")
}

// RequestMirror is not supported. A rule that is invalid or has no usable backend responds with 500. An invalid
// expression is reduced to its literal prefix, which is empty for "(".
func TestRouteConditions(t *testing.T) {
	const mirror = "filters: [{type: RequestMirror}], " + toA
	for _, test := range []struct {
		namespace, spec, want string
		rules                 []string
	}{
		{"shop", parent + "rules: [{" + toA + "}]", "", []string{"/ shop/a:web"}},
		{"other", parent + "rules: [{" + toA + "}]", "Accepted:NotAllowedByListeners", nil},
		{"shop", "parentRefs: [{namespace: infra, name: web, port: 81}]", "Accepted:NoMatchingParent", nil},
		{"shop", "parentRefs: [{namespace: infra, name: web, kind: Service}]", "no status", nil},
		{"shop", "parentRefs: [{namespace: infra, name: web, port: 80}, {namespace: infra, name: web, sectionName: l}], rules: [{}]", "", []string{"/ 500"}},
		{"shop", parent + "rules: [{backendRefs: [{name: c, port: 80}]}]", "ResolvedRefs:BackendNotFound", []string{"/ 500"}},
		{"shop", parent + "rules: [{backendRefs: [{name: a, port: 81}]}]", "ResolvedRefs:BackendNotFound", []string{"/ 500"}},
		{"shop", parent + "rules: [{backendRefs: [{name: a, namespace: db, port: 80}]}]", "ResolvedRefs:RefNotPermitted", []string{"/ 500"}},
		{"shop", parent + "rules: [{backendRefs: [{name: b, namespace: db, port: 80}]}]", "", []string{"/ db/b:web"}},
		{"shop", parent + "rules: [{" + mirror + "}]", "Accepted:UnsupportedValue", []string{"/ 500"}},
		{"shop", parent + "rules: [{" + toB + "}, {matches: [{path: {value: /x}}], " + mirror + "}]", "PartiallyInvalid:UnsupportedValue", []string{"/x 500", "/ shop/b:web"}},
		{"shop", parent + "rules: [{matches: [{path: {type: RegularExpression, value: '('}}], " + toA + "}]", "Accepted:UnsupportedValue", []string{"500"}},
	} {
		t.Run(test.spec, func(t *testing.T) {
			c := newCluster(t)
			c.gateway("infra/web", "listeners: [{name: l, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {team: shop}}}}}]")
			// This ReferenceGrant lets the routes of shop use the Service db/b.
			c.grant("db", "HTTPRoute", "shop", "kind: Service, name: b")
			c.route("HTTPRoute", test.namespace+"/r", test.spec)
			c.wantProblems("HTTPRoute", test.namespace+"/r", test.want)
			c.wantRules("infra/web", test.rules...)
		})
	}
}

// gRPC rules come first, and respond with 503 because they have no backend. The HTTP rules follow Gateway API's order:
// an exact path, the longer prefix, a method, and then the older route.
func TestPrecedence(t *testing.T) {
	c := newCluster(t)
	c.gateway("infra/web", openListener)
	c.route("HTTPRoute", "old/r", parent+"rules: [{matches: [{}, {path: {value: /a}}, {path: {value: /a%20b}}], "+toA+"}]")
	c.route("HTTPRoute", "new/r", parent+"rules: [{matches: [{path: {value: /a/}}, {path: {value: /a}, method: GET}, {path: {type: Exact, value: /}}], "+toB+"}]")
	c.route("GRPCRoute", "new/r", parent+"rules: [{matches: [{method: {method: M}}, {method: {service: s.S}}, {method: {service: s.S, method: M}}]}]")
	c.wantRules("infra/web", "/s.S/M 503", "/s.S 503", "/[^/]+/M$ 503", "/ new/b:web", "/a b old/a:web", "GET /a new/b:web", "/a old/a:web", "/a/ new/b:web", "/ old/a:web")
}

func TestTheOlderKindOfRouteKeepsAHostname(t *testing.T) {
	c := newCluster(t)
	c.gateway("infra/web", openListener)
	c.route("HTTPRoute", "shop/site", parent+"hostnames: ['*.shop.org'], rules: [{"+toA+"}]")
	c.route("GRPCRoute", "shop/overlaps", parent+"hostnames: [rpc.org, api.shop.org], rules: [{"+toB+"}]")
	c.route("GRPCRoute", "shop/apart", parent+"hostnames: [shop.org], rules: [{"+toB+"}]")
	c.route("HTTPRoute", "shop/late", parent+"hostnames: [shop.org], rules: [{"+toA+"}]")
	c.wantProblems("GRPCRoute", "shop/overlaps", "Accepted:HostnameConflict")
	c.wantProblems("HTTPRoute", "shop/late", "Accepted:HostnameConflict")
	c.wantRules("infra/web", "**.shop.org / shop/a:web", "shop.org / shop/b:web")
}

func TestOnlyAcceptedRoutesCountAsAttached(t *testing.T) {
	c := newCluster(t)
	c.gateway("infra/web", openListener)
	c.route("HTTPRoute", "shop/good", parent+"rules: [{"+toA+"}]")
	c.route("HTTPRoute", "shop/refused", parent+"rules: [{filters: [{type: RequestMirror}]}]")
	c.translate()
	if n := c.result.Gateways[keyOf("Gateway", "infra/web")].Listeners[0].AttachedRoutes; n != 1 {
		t.Errorf("attachedRoutes is %d, want 1", n)
	}
}

func TestTheMostSpecificListenerGetsAllRequestsForItsHostname(t *testing.T) {
	c := newCluster(t)
	c.gateway("infra/web", "listeners: [{name: any, port: 80, protocol: HTTP}, {name: org, port: 80, protocol: HTTP, hostname: '*.org'}]")
	c.route("HTTPRoute", "infra/any", "parentRefs: [{name: web, sectionName: any}], hostnames: [a.com, a.org], rules: [{"+toA+"}]")
	c.route("HTTPRoute", "infra/org", "parentRefs: [{name: web, sectionName: org}], hostnames: [b.com, b.org], rules: [{"+toB+"}]")
	c.wantRules("infra/web", "a.com / infra/a:web", "**.org 404", "b.org / infra/b:web")
}

// Nodes get a Gateway's rules in one ConfigMap, so the rules are limited to 900 KiB.
func TestTheNewestRoutesAreRefusedAtTheSizeLimit(t *testing.T) {
	c := newCluster(t)
	c.gateway("infra/web", openListener)
	for i := range 5000 {
		c.route("HTTPRoute", fmt.Sprint("shop/r", i), fmt.Sprintf("%shostnames: [site-%d.example.org], rules: [{%s}]", parent, i, toA))
	}
	c.wantProblems("HTTPRoute", "shop/r2000", "")
	c.wantProblems("HTTPRoute", "shop/r4999", "Accepted:TooManyRules")
	if data, err := json.Marshal(c.config("infra/web")); err != nil || len(data) > 1<<20 {
		t.Errorf("%d bytes: %v; want at most the 1 MiB of a ConfigMap", len(data), err)
	}
}

func TestFeaturesAreSorted(t *testing.T) {
	if !slices.IsSorted(gateway.Features) {
		t.Error("Gateway API requires supportedFeatures in ascending order")
	}
}

// A Gateway's ConfigMap is in kube-system, and is named troupe-gateway-HASH, with 32 hexadecimal digits.
func TestConfigKeys(t *testing.T) {
	key := gatewayapi.ConfigKey(keyOf("Gateway", "infra/web"))
	elsewhere, named := key, key
	elsewhere.Namespace, named.Name = "infra", "troupe-gateway-notes"
	if !gatewayapi.IsConfig(key) || gatewayapi.IsConfig(elsewhere) || gatewayapi.IsConfig(named) {
		t.Errorf("only %s must count as a Gateway's ConfigMap", key)
	}
}
