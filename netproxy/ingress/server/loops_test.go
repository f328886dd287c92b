package server_test

import (
	"net/http"
	"net/netip"
	"testing"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// An External endpoint is not a pod, and may lead back to the proxy. Requests to it carry the cluster's LoopID in
// CDN-Loop, and the proxy responds to its own ID with 508. Neither a rule nor a client can remove that header. In
// expectText, "!" marks text that must be absent. echoBackend (fixture_test.go) responds with "got METHOD" and the
// headers that it has received. troupe-b is another cluster's ID.
func TestARequestCannotReenterTheProxy(t *testing.T) {
	p := startProxy(t)
	pod, outside := echoBackend(t), echoBackend(t)
	outside.External = true
	self := table.Endpoint{Address: netip.MustParseAddrPort(p.addresses["80"]), External: true}
	to := func(name string) []table.BackendRef { return []table.BackendRef{{Name: name, Weight: 1}} }
	host := func(name string, rule table.Rule) table.Host {
		return table.Host{Name: name, Rules: []table.Rule{rule}}
	}
	p.apply(table.Update{
		LoopID: "troupe-a",
		Backends: map[string]*table.Backend{
			"pod": {Endpoints: []table.Endpoint{pod}}, "outside": {Endpoints: []table.Endpoint{outside}}, "self": {Endpoints: []table.Endpoint{self}},
		},
		Hosts: []table.Host{
			host("pod", table.Rule{Backends: to("pod")}),
			host("outside", table.Rule{Backends: to("outside")}),
			host("loop", table.Rule{Backends: to("self")}),
			host("detour", table.Rule{Backends: to("self"), Rewrite: &table.Rewrite{Host: "pod"}, RequestHeaders: &table.HeaderModifier{Remove: []string{"CDN-Loop"}}}),
		},
	})
	expectText(t, p.get("http://loop/"), "508")
	expectText(t, p.get("http://detour/", "Connection: CDN-Loop"), "508 Loop", "!got GET")
	expectText(t, p.do(http.MethodPost, "https://detour/", nil), "508 Loop")
	expectText(t, p.get("http://pod/"), "200 OK", "!Cdn-Loop")
	expectText(t, p.get("http://outside/", "CDN-Loop: troupe-b"), "200 OK", "Cdn-Loop: troupe-b", "Cdn-Loop: troupe-a")
}
