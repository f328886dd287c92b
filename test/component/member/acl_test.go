//go:build integration

package member

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/internal/must"
)

// The fixture b (node_test.go) runs the membership layer of nodes against a real Consul, in which the cluster "test" is
// the service troupe-test. A member list is written as "a b c", and watch records every list that a node sees.
// consul.Begin bootstraps a cluster, and consul.Find looks one up for a join; both return the existing members.

const managementToken = "c0ffee00-1111-2222-3333-444455556666"

// The ACL rules that a node's token needs.
const (
	serviceWriteRule = `service "troupe-test" { policy = "write" }`
	nodeReadRule     = `node_prefix "" { policy = "read" }`
)

// aclConsul is a Consul whose ACLs deny by default.
type aclConsul struct{ *consulServer }

const aclConfig = `acl { enabled = true
default_policy = "deny"
tokens { initial_management = "` + managementToken + `" agent = "` + managementToken + `" } }
`

// waitForACLs waits until a Consul that was started with aclConfig accepts the management token.
func waitForACLs(t *testing.T, s *consulServer) aclConsul {
	g := aclConsul{s}
	must.EventuallySucceed(t, waitTimeout, "the management token is valid", func() error { // some time after it has a leader
		return g.call(http.MethodGet, "/v1/acl/token/self", managementToken, nil, &struct{}{})
	})
	return g
}

// startHardenedConsul starts a server with ACLs and TLS.
func startHardenedConsul(t *testing.T) aclConsul {
	t.Helper()
	ca, err := newAuthority()
	if err != nil {
		t.Fatal(err)
	}
	s := newSecureConsul(t, ca, singleServer+aclConfig)
	s.Start()
	return waitForACLs(t, s)
}

// setPolicy creates or replaces an ACL policy.
func (g aclConsul) setPolicy(name, rules string) {
	g.t.Helper()
	type policy struct{ ID, Name, Rules string }
	var existing policy
	path := "/v1/acl/policy"
	if err := g.call(http.MethodGet, path+"/name/"+name, managementToken, nil, &existing); err == nil {
		path += "/" + existing.ID
	}
	if err := g.call(http.MethodPut, path, managementToken, policy{existing.ID, name, rules}, nil); err != nil {
		g.t.Fatal(err)
	}
}

// token creates a token with its own policy, and returns the token's file.
func (g aclConsul) token(name, rules string) string {
	g.t.Helper()
	g.setPolicy(name, rules)
	var created struct{ SecretID string }
	if err := g.call(http.MethodPut, "/v1/acl/token", managementToken, map[string]any{"Policies": []map[string]string{{"Name": name}}}, &created); err != nil {
		g.t.Fatal(err)
	}
	return g.file(created.SecretID)
}

// file writes token to a new file, and returns its path.
func (g aclConsul) file(token string) string {
	g.t.Helper()
	file := filepath.Join(g.t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(token+"\n"), 0o600); err != nil {
		g.t.Fatal(err)
	}
	return file
}

// Consul returns an empty list to a token without permissions, which must not be mistaken for an empty
// cluster.
func TestConsulACLs(t *testing.T) {
	t.Parallel()
	g := waitForACLs(t, startConsul(t, aclConfig))
	b := newFixture(t, g.consulServer)
	configFor := func(name, token string) consul.Config {
		return consul.Config{Address: g.address, TokenFile: token, Name: "test", Self: membership.Member{Node: "node-" + name, Machine: name}}
	}
	good := g.token("good", serviceWriteRule+"\n"+nodeReadRule)

	t.Run("insufficient permissions to bootstrap or join", func(t *testing.T) {
		for name, file := range map[string]string{
			"a token without rules":          g.token("nothing", ""),
			"a read-only token":              g.token("reader", `service_prefix "" { policy = "read" }`+nodeReadRule),
			"a token that cannot read nodes": g.token("blind", serviceWriteRule),
			"an unknown token":               g.file("deadbeef-1111-2222-3333-444455556666"),
			"the anonymous token":            "",
		} {
			for operation, list := range map[string]func(context.Context, consul.Config) ([]membership.Member, error){"begin": consul.Begin, "join": consul.Find} {
				found, err := list(t.Context(), configFor("x", file))
				if !errors.Is(err, consul.ErrRights) || !strings.Contains(err.Error(), serviceWriteRule) || !strings.Contains(err.Error(), nodeReadRule) || found != nil {
					t.Errorf("%s, %s: got %v, %v; want an ACL error with the required rules", name, operation, found, err)
				}
			}
		}
	})
	t.Run("concurrent bootstraps", func(t *testing.T) {
		if found, err := consul.Begin(t.Context(), configFor("first", good)); err != nil || len(found) > 0 {
			t.Fatalf("the first bootstrap returned %v, %v; want no members and no error", found, err)
		}
		if found, err := consul.Begin(t.Context(), configFor("second", good)); !errors.Is(err, consul.ErrBegun) || !strings.Contains(err.Error(), "node-first") {
			t.Errorf("the second bootstrap returned %v, %v; want ErrBegun naming node-first", found, err)
		}
		if found, err := consul.Begin(t.Context(), configFor("first", good)); err != nil || len(found) > 0 { // as after an interrupted bootstrap
			t.Errorf("the repeated bootstrap returned %v, %v; want no members and no error", found, err)
		}
	})

	// The token of a running cluster loses its permissions.
	var all []*testNode
	for _, node := range []string{"a", "b", "c"} {
		s := b.nodeConfig(node, membership.Server)
		s.TokenFile = good
		all = append(all, b.run(s))
	}
	b.waitForMembers("a b c", all...)
	if found, err := consul.Begin(t.Context(), configFor("late", good)); err != nil || names(found) != "a b c" {
		t.Errorf("a late bootstrap returned %v, %v; want the members a b c", found, err)
	}
	waitForDenial := func(want bool) {
		t.Helper()
		for _, m := range all {
			must.EventuallySucceed(t, waitTimeout, m.Node+" reports the current ACL state", func() error {
				err := m.provider.Err()
				return pendingUnless(errors.Is(err, consul.ErrRights) == want && (err != nil) == want)
			})
		}
	}
	for name, rules := range map[string]string{"all permissions": "", "node read permission": serviceWriteRule} {
		t.Run("loses "+name, func(t *testing.T) {
			var seen []*memberHistory
			for _, m := range all {
				seen = append(seen, watch(m))
			}
			g.setPolicy("good", rules)
			unrelated := map[string]string{"ID": name, "Name": "troupe-test"} // a change wakes the blocking queries
			if err := g.call(http.MethodPut, "/v1/agent/service/register", managementToken, unrelated, nil); err != nil {
				t.Fatal(err)
			}
			waitForDenial(true)
			time.Sleep(2 * b.ttl) // longer than the grace period
			g.setPolicy("good", serviceWriteRule+"\n"+nodeReadRule)
			waitForDenial(false)
			for _, s := range seen {
				s.expectOnly(t, "a b c")
			}
		})
	}
	t.Run("another token", func(t *testing.T) {
		if err := os.WriteFile(good, []byte("deadbeef-1111-2222-3333-444455556666\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		waitForDenial(true)
		if err := os.WriteFile(good, []byte(managementToken+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		waitForDenial(false)
		s := b.nodeConfig("d")
		s.TokenFile = good
		b.waitForMembers("a b c d", append(all, b.run(s))...)
	})
}
