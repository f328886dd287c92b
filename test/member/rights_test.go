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
)

const management = "c0ffee00-1111-2222-3333-444455556666"

// The rules that a machine's token needs.
const (
	writes = `service "troupe-test" { policy = "write" }`
	reads  = `node_prefix "" { policy = "read" }`
)

// guarded is a Consul that allows nothing but what a token's rules say.
type guarded struct{ *consulServer }

func newGuarded(t *testing.T) guarded {
	g := guarded{startConsul(t, `acl { enabled = true
default_policy = "deny"
tokens { initial_management = "`+management+`" agent = "`+management+`" } }`)}
	eventually(t, "Consul knows its first token", func() error { // some time after it has a leader
		return g.call(http.MethodGet, "/v1/acl/token/self", management, nil, &struct{}{})
	})
	return g
}

// rule gives the policy of that name those rules.
func (g guarded) rule(name, rules string) {
	g.t.Helper()
	type policy struct{ ID, Name, Rules string }
	var was policy
	path := "/v1/acl/policy"
	if err := g.call(http.MethodGet, path+"/name/"+name, management, nil, &was); err == nil {
		path += "/" + was.ID
	}
	if err := g.call(http.MethodPut, path, management, policy{was.ID, name, rules}, nil); err != nil {
		g.t.Fatal(err)
	}
}

// token makes one with a policy of its own, and returns its file.
func (g guarded) token(name, rules string) string {
	g.t.Helper()
	g.rule(name, rules)
	var made struct{ SecretID string }
	if err := g.call(http.MethodPut, "/v1/acl/token", management, map[string]any{"Policies": []map[string]string{{"Name": name}}}, &made); err != nil {
		g.t.Fatal(err)
	}
	return g.file(made.SecretID)
}

func (g guarded) file(token string) string {
	g.t.Helper()
	file := filepath.Join(g.t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(token+"\n"), 0o600); err != nil {
		g.t.Fatal(err)
	}
	return file
}

// Consul answers a token without rights with an empty list, which is not taken
// for an empty cluster.
func TestRightsInConsul(t *testing.T) {
	t.Parallel()
	g := newGuarded(t)
	b := newBench(t, g.consulServer)
	as := func(machine, token string) consul.Config {
		return consul.Config{Address: g.address, TokenFile: token, Name: "test", Self: membership.Member{Node: "node-" + machine, Machine: machine}}
	}
	good := g.token("good", writes+"\n"+reads)

	t.Run("too few to begin or join", func(t *testing.T) {
		for name, file := range map[string]string{
			"a token without rules":           g.token("nothing", ""),
			"one that may only read":          g.token("reader", `service_prefix "" { policy = "read" }`+reads),
			"one that sees no nodes":          g.token("blind", writes),
			"one that Consul does not know":   g.file("deadbeef-1111-2222-3333-444455556666"),
			"none, where nobody may do a bit": "",
		} {
			for how, ask := range map[string]func(context.Context, consul.Config) ([]membership.Member, error){"begin": consul.Begin, "join": consul.Find} {
				found, err := ask(t.Context(), as("x", file))
				if !errors.Is(err, consul.ErrRights) || !strings.Contains(err.Error(), writes) || !strings.Contains(err.Error(), reads) || found != nil {
					t.Errorf("%s, %s: %v %v", name, how, found, err)
				}
			}
		}
	})
	t.Run("two begin at once", func(t *testing.T) {
		if found, err := consul.Begin(t.Context(), as("first", good)); err != nil || len(found) > 0 {
			t.Fatalf("%v %v", found, err)
		}
		if found, err := consul.Begin(t.Context(), as("second", good)); !errors.Is(err, consul.ErrBegun) || !strings.Contains(err.Error(), "node-first") {
			t.Errorf("%v %v", found, err)
		}
		if found, err := consul.Begin(t.Context(), as("first", good)); err != nil || len(found) > 0 { // it was broken off, say
			t.Errorf("%v %v", found, err)
		}
	})

	// A cluster whose token loses its rights while it runs.
	var all []*machine
	for _, node := range []string{"a", "b", "c"} {
		s := b.setup(node, membership.Server)
		s.TokenFile = good
		all = append(all, b.run(s))
	}
	b.agree("a b c", all...)
	if found, err := consul.Begin(t.Context(), as("late", good)); err != nil || names(found) != "a b c" {
		t.Errorf("%v %v", found, err)
	}
	told := func(want bool) {
		t.Helper()
		for _, m := range all {
			eventually(t, m.Node+" tells of missing rights", func() error {
				err := m.provider.Err()
				return yet(errors.Is(err, consul.ErrRights) == want && (err != nil) == want)
			})
		}
	}
	for name, rules := range map[string]string{"all": "", "those to see nodes": writes} {
		t.Run("loses "+name, func(t *testing.T) {
			var seen []*steady
			for _, m := range all {
				seen = append(seen, watch(m))
			}
			g.rule("good", rules)
			stranger := map[string]string{"ID": name, "Name": "troupe-test"} // what changes is looked at
			if err := g.call(http.MethodPut, "/v1/agent/service/register", management, stranger, nil); err != nil {
				t.Fatal(err)
			}
			told(true)
			time.Sleep(2 * b.ttl) // what was kept is given up by then
			g.rule("good", writes+"\n"+reads)
			told(false)
			for _, s := range seen {
				s.only(t, "a b c")
			}
		})
	}
	t.Run("another token", func(t *testing.T) {
		if err := os.WriteFile(good, []byte("deadbeef-1111-2222-3333-444455556666\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		told(true)
		if err := os.WriteFile(good, []byte(management+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		told(false)
		s := b.setup("d")
		s.TokenFile = good
		b.agree("a b c d", append(all, b.run(s))...)
	})
}
