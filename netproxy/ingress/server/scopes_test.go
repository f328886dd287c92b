package server_test

import (
	"net/http"
	"testing"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// A scope is a set of hosts, such as those of all Ingresses or of one Gateway. A request for a host that a scope names
// can fall back to that scope's rules without a host, but never to another scope's catch-all (418 here). Each rule
// responds with its own status. listeners[1] (fixture_test.go) only keeps port 443 open.
func TestANamedHostKeepsItsRequestsInItsScope(t *testing.T) {
	p := startProxy(t)
	rule := func(path string, status int) []table.Rule {
		return []table.Rule{{Match: table.Match{Path: path}, Status: status}}
	}
	if err := p.Apply(&table.Update{
		Listeners: []table.Listener{{Port: 80, Scopes: []string{"ingress", "gateway"}}, listeners[1]},
		Hosts: []table.Host{
			{Scope: "ingress", Rules: rule("/", http.StatusTeapot)},
			{Scope: "gateway", Name: "shop.org", Rules: rule("/app", http.StatusOK)},
			{Scope: "gateway", Rules: rule("/help", http.StatusAccepted)},
		},
	}, nil); err != nil {
		t.Fatal(err)
	}
	expectText(t, p.get("http://shop.org/app"), "200 OK")
	expectText(t, p.get("http://shop.org/help"), "202 Accepted")
	expectText(t, p.get("http://shop.org/login"), "404 Not Found")
	expectText(t, p.get("http://other.org/login"), "418")
}
