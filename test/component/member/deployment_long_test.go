//go:build integration && long

package member

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/internal/must"
)

// The Consul agents have ACLs and TLS, and open only the ports that the manual lists. There are three Consul servers,
// and one client agent, b.consul, through which Troupe's nodes a, b and c register. The member list that a sees (watch)
// must not change while that agent restarts and its registrations are lost. A new node must be discovered after
// Consul's leader has died. The ACL settings are in acl_test.go.
func TestDiscoverySurvivesFailuresOfRedundantConsul(t *testing.T) {
	t.Parallel()
	b := newFixture(t, nil)
	var servers []*consulServer
	config := aclConfig + "retry_interval = \"100ms\"\n"
	for i := range 3 {
		s := newSecureConsul(t, b.ca, config+"server = true\nbootstrap_expect = 3\n")
		s.launch()
		servers = append(servers, s)
		if i == 0 {
			config += fmt.Sprintf("retry_join = [%q]\n", s.serf)
		}
	}
	b.consul = newSecureConsul(t, b.ca, config)
	b.consul.Start()
	token := waitForACLs(t, b.consul).token("nodes", serviceWriteRule+"\n"+nodeReadRule)
	start := func(name string) *testNode {
		s := b.nodeConfig(name, membership.Server)
		s.Consul, s.ConsulTLS, s.TokenFile = b.consul.url, b.ca.files(t, name), token
		return b.run(s)
	}
	nodes := []*testNode{start("a"), start("b")}
	b.waitForMembers("a b", nodes...)

	history := watch(nodes[0])
	b.consul.Stop()
	must.EventuallySucceed(t, waitTimeout, "the local agent's services leave the catalog", func() error {
		return servers[0].call(http.MethodPut, "/v1/catalog/deregister", managementToken, map[string]string{"Node": b.consul.name}, nil)
	})
	b.consul.Start()
	b.waitForRegistered("a b")
	history.expectOnly(t, "a b")

	var leader int
	must.EventuallySucceed(t, waitTimeout, "a Consul server is the leader", func() error {
		leader = slices.IndexFunc(servers, func(s *consulServer) bool {
			var self struct{ Stats map[string]map[string]string }
			return s.call(http.MethodGet, "/v1/agent/self", managementToken, nil, &self) == nil && self.Stats["consul"]["leader"] == "true"
		})
		return pendingUnless(leader >= 0)
	})
	servers[leader].Stop()
	b.waitForMembers("a b c", append(nodes, start("c"))...)
}

// Basic authentication needs a proxy, and namespaces and partitions need Consul Enterprise, so a proxy checks and
// removes them. startHardenedConsul (acl_test.go) starts a server with ACLs and TLS. consul.Find, the lookup of a
// joining node, both registers and queries.
func TestConsulVariablesApplyToEveryRequest(t *testing.T) {
	server := startHardenedConsul(t)
	proxy := server.reverseProxy()
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		query := r.URL.Query()
		got, want := []string{user, password, query.Get("ns"), query.Get("partition")}, []string{"user", "password", "team", "east"}
		if !slices.Equal(got, want) {
			t.Errorf("the request for %s has %q, want %q", r.URL.Path, got, want)
		}
		query.Del("ns")
		query.Del("partition")
		r.URL.RawQuery = query.Encode()
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	t.Setenv("CONSUL_HTTP_AUTH", "user:password")
	t.Setenv("CONSUL_NAMESPACE", "team")
	t.Setenv("CONSUL_PARTITION", "east")
	config := consul.Config{Address: front.URL, TokenFile: server.token("nodes", serviceWriteRule+"\n"+nodeReadRule), Name: "test", TTL: longTTL, Self: membership.Member{Machine: "new"}}
	if _, err := consul.Find(t.Context(), config); err != nil {
		t.Errorf("Find through the proxy: %v", err)
	}
}
