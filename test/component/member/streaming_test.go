//go:build integration

package member

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/consul/api"

	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/internal/must"
)

// backendProxy forwards to Consul, and counts the responses to waiting queries by backend.
type backendProxy struct {
	url                string
	blocking, streamed atomic.Int64
	deny               atomic.Bool // respond to queries as if ACLs denied them
}

// newBackendProxy empties the responses to queries that do not wait, so that a client can
// learn of a registration only through one of the two backends.
func newBackendProxy(t *testing.T, server *consulServer) *backendProxy {
	t.Helper()
	p := &backendProxy{}
	proxy := server.reverseProxy()
	proxy.ModifyResponse = func(r *http.Response) error {
		switch {
		case !strings.HasPrefix(r.Request.URL.Path, "/v1/health/service/"):
		case p.deny.Load():
			r.StatusCode = http.StatusForbidden
		case !r.Request.URL.Query().Has("index"):
			r.Body.Close()
			r.Body, r.ContentLength = io.NopCloser(strings.NewReader("[]")), -1
			r.Header.Del("Content-Length")
			r.Header.Del("Content-Encoding")
			r.Header.Set("X-Consul-Index", "1")
		case r.Header.Get("X-Consul-Query-Backend") == api.QueryBackendStreaming:
			p.streamed.Add(1)
		default:
			p.blocking.Add(1)
		}
		return nil
	}
	front := httptest.NewServer(proxy)
	t.Cleanup(front.Close)
	p.url = front.URL
	return p
}

// Before Consul 1.16, a stream can miss a change. The race is too rare to provoke, so this checks which backend
// responds. Clusters of up to 50 nodes must use blocking queries, and larger ones Consul's streaming backend. Only node
// a runs (node_test.go); the others are bare registrations of the cluster's service, troupe-test. A query's backend
// depends on the size before the change, so node 52 is the first to be streamed.
func TestOnlyLargeClustersUseStreaming(t *testing.T) {
	t.Parallel()
	server := startHardenedConsul(t)
	proxy := newBackendProxy(t, server.consulServer)
	b := newFixture(t, server.consulServer)
	s := b.nodeConfig("a", membership.Server)
	s.Consul, s.TokenFile = proxy.url, server.token("nodes", serviceWriteRule+"\n"+nodeReadRule)
	a := b.run(s)
	b.waitForRegistered("a")
	token, err := os.ReadFile(s.TokenFile)
	if err != nil {
		t.Fatal(err)
	}
	// Start Consul's shared stream while nothing changes, so that it cannot miss a registration.
	// Each token has its own stream.
	must.EventuallySucceed(t, waitTimeout, "the stream starts", func() error {
		return server.call(http.MethodGet, "/v1/health/service/troupe-test?index=1", strings.TrimSpace(string(token)), nil, nil)
	})

	nodes := []string{"a"}
	registerUpTo := func(size int) {
		t.Helper()
		for len(nodes) < size {
			node := fmt.Sprintf("w%02d", len(nodes))
			nodes = append(nodes, node)
			service := api.AgentServiceRegistration{
				ID: node, Name: "troupe-test", Address: "127.0.0.1", Port: len(nodes),
				Meta: map[string]string{"troupe-node": node, "troupe-machine": "machine-of-" + node, "troupe-cluster": s.Cluster},
			}
			must.EventuallySucceed(t, waitTimeout, "register "+node, func() error {
				return server.call(http.MethodPut, "/v1/agent/service/register", managementToken, service, nil)
			})
		}
	}
	growTo := func(size int) {
		t.Helper()
		registerUpTo(size)
		b.waitForMembers(strings.Join(nodes, " "), a)
	}

	growTo(50)
	if n := proxy.streamed.Load(); n != 0 {
		t.Fatalf("a cluster of up to 50 nodes received %d streamed responses", n)
	}
	blocking := proxy.blocking.Load()
	growTo(51)
	if proxy.blocking.Load() == blocking {
		t.Fatal("a cluster of 50 nodes did not learn of the next node through a blocking query")
	}
	blocking = proxy.blocking.Load()
	growTo(52)
	if proxy.streamed.Load() == 0 || proxy.blocking.Load() != blocking {
		t.Errorf("a cluster of 51 nodes received %d streamed responses and %d others, want only streamed ones",
			proxy.streamed.Load(), proxy.blocking.Load()-blocking)
	}

	proxy.deny.Store(true)
	registerUpTo(53)
	must.EventuallySucceed(t, waitTimeout, "a reports the denial", func() error { return pendingUnless(errors.Is(a.provider.Err(), consul.ErrRights)) })
	proxy.deny.Store(false)
	growTo(54)
	if n := proxy.blocking.Load() - blocking; n != 0 {
		t.Errorf("after an ACL denial, a large cluster made %d blocking queries", n)
	}
}

func TestJoinAndBootstrapDoNotUseStreaming(t *testing.T) {
	t.Parallel()
	server := startConsul(t, "")
	for name, enter := range map[string]func(context.Context, consul.Config) ([]membership.Member, error){
		"join":      consul.Find,
		"bootstrap": consul.Begin,
	} {
		proxy := newBackendProxy(t, server)
		config := consul.Config{Address: proxy.url, Name: name, TTL: longTTL, Self: membership.Member{Node: "new", Machine: "new"}}
		if _, err := enter(t.Context(), config); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if proxy.streamed.Load() != 0 || proxy.blocking.Load() == 0 {
			t.Errorf("%s received %d streamed responses and %d others, want no streamed ones", name, proxy.streamed.Load(), proxy.blocking.Load())
		}
	}
}
