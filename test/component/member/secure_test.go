//go:build integration

package member

import (
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/internal/must"
)

// The fixture b (node_test.go) runs the membership layer of nodes against a real Consul. waitForRegistered checks the
// nodes that Consul lists, and waitForMembers those that the given nodes know. watch records every member list of a
// node.

// Consul requires a client certificate from ca, and ca.files writes valid settings. Consul's own certificate is only
// for server.dc1.consul. Without that name, the client verifies the address 127.101.x.y, which then appears in the
// error.
func TestConsulWithTLS(t *testing.T) {
	t.Parallel()
	ca, err := newAuthority()
	if err != nil {
		t.Fatal(err)
	}
	other, err := newAuthority()
	if err != nil {
		t.Fatal(err)
	}
	c := newSecureConsul(t, ca, singleServer)
	c.Start()
	own := ca.files(t, "machine")
	for name, test := range map[string]struct {
		change func(*tlsFiles)
		want   string // in the error
	}{
		"valid settings":                   {func(*tlsFiles) {}, ""},
		"wrong CA":                         {func(f *tlsFiles) { f.ca = other.files(t, "x").ca }, "unknown authority"},
		"the CA is missing":                {func(f *tlsFiles) { f.ca += ".none" }, "--consul-ca"},
		"the CA file is not a certificate": {func(f *tlsFiles) { f.ca = f.key }, "--consul-ca"},
		"no certificate":                   {func(f *tlsFiles) { f.cert, f.key = "", "" }, "tls: "},
		"certificate from another CA":      {func(f *tlsFiles) { o := other.files(t, "x"); f.cert, f.key = o.cert, o.key }, "tls: "},
		"mismatched key":                   {func(f *tlsFiles) { f.key = ca.files(t, "x").key }, "--consul-key"},
		"no server name":                   {func(f *tlsFiles) { f.name = "" }, "127.101."},
	} {
		f := own
		test.change(&f)
		_, err := consul.Find(t.Context(), consul.Config{
			Address: c.url, CA: f.ca, Cert: f.cert, Key: f.key, ServerName: f.name, Name: "test", Self: membership.Member{Machine: "x"},
		})
		if test.want == "" && err != nil || test.want != "" && (err == nil || !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s: %v, want %q", name, err, test.want)
		}
	}

	// The certificate of a running node is renewed.
	b := newFixture(t, c)
	s := b.nodeConfig("a")
	s.Consul, s.ConsulTLS = c.url, own
	m := b.run(s)
	must.EventuallySucceed(t, waitTimeout, "the node is registered", func() error {
		nodes, _, err := c.registered()
		if err == nil && len(nodes) != 1 {
			err = errNotYet
		}
		return err
	})
	good, err := os.ReadFile(own.cert)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(own.cert, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	c.Stop()
	c.Start()
	must.EventuallySucceed(t, waitTimeout, "the invalid certificate is reported", func() error {
		err := m.provider.Err()
		return pendingUnless(err != nil && strings.Contains(err.Error(), "--consul-cert"))
	})
	if err := os.WriteFile(own.cert, good, 0o600); err != nil {
		t.Fatal(err)
	}
	must.EventuallySucceed(t, waitTimeout, "the renewed certificate is used", m.provider.Err)
}

// A restart of a node's local Consul agent removes the node from the catalog for a while, but not from
// the cluster.
func TestNodeSurvivesRestartOfLocalConsulAgent(t *testing.T) {
	t.Parallel()
	c := startConsul(t, "")
	b := newFixture(t, c)
	agent := c.newClient()
	agent.Start()
	all := b.start("a", "b")
	s := b.nodeConfig("c", membership.Server)
	s.Consul = agent.address
	local := b.spawn(s)
	b.waitForMembers("a b c", all...)
	seen := []*memberHistory{watch(all[0]), watch(all[1])}
	leave := func() {
		agent.Stop()
		if err := c.call(http.MethodPut, "/v1/catalog/deregister", "", map[string]string{"Node": agent.name}, nil); err != nil {
			t.Fatal(err)
		}
		b.waitForRegistered("a b")
	}
	leave()
	time.Sleep(2 * b.ttl) // longer than the grace period of an unlisted member
	agent.Start()
	b.waitForRegistered("a b c")
	for _, s := range seen {
		s.expectOnly(t, "a b c")
	}
	// A node that stops while it is unlisted is removed.
	leave()
	local.kill()
	b.waitForMembers("a b", all...)
}
